package main

import (
	"archive/tar"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"dfs/internal/suite"
)

// archives creates a directory with four tar archives. They hold n small files in total, some too
// large to be inline, and one 32 MiB file each.
func archives(t *testing.T, n int) string {
	t.Helper()
	random := rand.NewChaCha8([32]byte{1})
	dir := openDir(t)
	for i := range 4 {
		f, err := os.Create(filepath.Join(dir, fmt.Sprint(i, ".tar")))
		if err != nil {
			t.Fatal(err)
		}
		archive := tar.NewWriter(f)
		add := func(name string, size uint64) {
			content := make([]byte, size)
			_, _ = random.Read(content) // never fails
			err := archive.WriteHeader(&tar.Header{
				Name: name, Size: int64(size), Mode: 0o640, Uid: ordinaryUID, Gid: ordinaryUID,
				ModTime: time.Unix(1_700_000_000, 0),
			})
			if _, writeErr := archive.Write(content); err != nil || writeErr != nil {
				t.Fatal(err, writeErr)
			}
		}
		for k := range n / 4 {
			add(fmt.Sprintf("small%d-%d/%d", i, k/100, k), random.Uint64()%4200)
		}
		add(fmt.Sprint("large", i), 32<<20)
		if err := errors.Join(archive.Close(), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// TestCablePulled: with one machine unplugged, all stored data stays readable, and the cluster
// repairs itself when the machine returns.
func TestCablePulled(t *testing.T) {
	suite.Soak(t)
	hosts := newHosts(t, 5, ipv4)
	first, user := hosts[0], hosts[4]
	newCluster(t, hosts[:4])
	user.login(first)
	m := user.mount()
	files := archives(t, 10_000)
	begin := time.Now()
	tarAll := func(does string) {
		t.Helper()
		runs(t, m.dir, "ls "+files+"/*.tar | xargs -P 4 -n 1 tar "+does+" --file")
		t.Logf("%s after %v", does, time.Since(begin))
	}
	tarAll("--extract")

	hosts[2].unplug()
	m.remount()
	tarAll("--compare")
	if out, err := first.typed("dfs admin health"); err == nil {
		t.Errorf("a machine is cut off, and health says %s", out)
	}
	runs(t, m.dir, "cat "+files+"/1.tar >> large1; cp "+files+"/2.tar new; rm large3")

	hosts[2].plug()
	first.healthy()
	t.Logf("healthy after %v", time.Since(begin))
	hosts[1].unplug() // the data written meanwhile must have been repaired by now
	m.remount()
	runs(t, m.dir, "tail -c +$((32*1024*1024+1)) large1 | cmp - "+files+"/1.tar; cmp "+files+"/2.tar new; [ ! -e large3 ]")
}

// TestHalfSwitchedOff: half of the machines, including the master's, lose power at once, and later
// the other half. Programs wait, and no acknowledged write is lost.
func TestHalfSwitchedOff(t *testing.T) {
	suite.Soak(t)
	hosts := newHosts(t, 5, ipv4)
	first, user := hosts[0], hosts[4]
	newCluster(t, hosts[:4])
	user.login(first)
	l := beginWorkload(user.mount())
	l.awaitProgress()
	for _, half := range [][]*host{hosts[:2], hosts[2:4]} {
		powerOff(half...)
		time.Sleep(3 * time.Second) // long enough for the others to declare them failed
		powerOn(half...)
		l.awaitProgress()
	}
	l.end()
	first.healthy()
}
