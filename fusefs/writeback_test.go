package fusefs_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// These tests check write-back as programs see it.

// away kills or starts all chunkservers of a cluster.
func away(t *testing.T, cluster *part, what string) {
	t.Helper()
	for i := range 4 {
		if err := cluster.command(what, i); err != nil {
			t.Fatal(err)
		}
	}
}

// TestWriteBackWaits writes while all chunkservers are down. The write returns, but calls that
// depend on it block until the chunkservers are back.
func TestWriteBackWaits(t *testing.T) {
	m, cluster := ownCluster(t, "30s", nil)
	a, _ := mountOf(t, m)
	b, _ := mountOf(t, m)
	must := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	data := bytes.Repeat([]byte("written behind. "), 8<<10)
	for name, do := range map[string]func(t *testing.T, name string, f *os.File){
		"fsync": func(t *testing.T, _ string, f *os.File) { must(t, f.Sync()) },
		"close": func(t *testing.T, _ string, f *os.File) { must(t, f.Close()) },
		"close of another descriptor": func(t *testing.T, _ string, f *os.File) {
			fd, err := unix.Dup(int(f.Fd()))
			must(t, err)
			must(t, unix.Close(fd))
		},
		"truncate": func(t *testing.T, _ string, f *os.File) { must(t, f.Truncate(int64(len(data)))) },
		"unlock":   func(t *testing.T, _ string, f *os.File) { must(t, unix.Flock(int(f.Fd()), unix.LOCK_UN)) },
		"stat on another mount": func(t *testing.T, name string, _ *os.File) {
			info, err := os.Stat(filepath.Join(b, name))
			must(t, err)
			if info.Size() != int64(len(data)) {
				t.Fatalf("length %d, want %d", info.Size(), len(data))
			}
		},
		"read on another mount": func(t *testing.T, name string, _ *os.File) {
			got, err := os.ReadFile(filepath.Join(b, name))
			must(t, err)
			if !bytes.Equal(got, data) {
				t.Fatalf("read %d bytes, or others", len(got))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Base(freshDir(t, a)) + "/f"
			f, err := os.Create(filepath.Join(a, file))
			must(t, err)
			defer f.Close()
			must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
			_, err = f.WriteAt(data[:100_000], 0)
			must(t, err)
			must(t, f.Sync())
			away(t, cluster, "kill")
			_, err = f.WriteAt(data, 0)
			must(t, err)
			if info, err := f.Stat(); err != nil || info.Size() != int64(len(data)) {
				t.Fatalf("length %d (%v), want %d", info.Size(), err, len(data))
			}
			var back atomic.Bool
			done := make(chan bool, 1)
			go func() {
				do(t, file, f)
				done <- back.Load()
			}()
			for i := range 4 {
				back.Store(i > 0) // a single chunkserver accepts no writes
				if err := cluster.command("start", i); err != nil {
					t.Fatal(err)
				}
			}
			if !<-done {
				t.Error("it has returned without the chunkservers")
			}
		})
	}
}

// TestWriteBackStopped stops a mount's process while writes that have returned are still in flight.
// Another mount overwrites the same bytes. When the process resumes, none of its writes is applied,
// and its programs get an error.
func TestWriteBackStopped(t *testing.T) {
	suite.Long(t)
	for name, ttl := range map[string]string{"its session lives": "60s", "its session ends": "2s"} {
		t.Run(name, func(t *testing.T) {
			m, cluster := ownCluster(t, ttl, nil)
			a, stopped := mountOf(t, m)
			b, _ := mountOf(t, m)
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			const size = 200_000
			f, err := os.Create(filepath.Join(a, "f"))
			must(err)
			defer f.Close()
			_, err = f.WriteAt(bytes.Repeat([]byte{'0'}, size), 0)
			must(err)
			must(f.Sync())
			away(t, cluster, "kill")
			_, err = f.WriteAt(bytes.Repeat([]byte{'1'}, size), 0)
			must(err) // it is in flight, and no chunkserver can have it yet
			must(stopped.cmd.Process.Signal(unix.SIGSTOP))
			eventually(t, "every thread has stopped", func() error { return threadsStopped(stopped.cmd.Process.Pid) })
			away(t, cluster, "start")
			g, err := os.OpenFile(filepath.Join(b, "f"), os.O_RDWR, 0)
			must(err)
			want := bytes.Repeat([]byte{'2'}, size)
			_, err = g.WriteAt(want, 0)
			must(err)
			must(g.Close())
			same := func(where string) error {
				got, err := os.ReadFile(filepath.Join(where, "f"))
				if err == nil && !bytes.Equal(got, want) {
					err = fmt.Errorf("%d bytes, the first is %q, want %q", len(got), got[0], want[0])
				}
				return err
			}
			for range 8 {
				must(same(b))
				unix.Nanosleep(&unix.Timespec{Nsec: 500_000_000}, nil)
			}
			must(stopped.cmd.Process.Signal(unix.SIGCONT))
			if err := f.Sync(); !errors.Is(err, unix.EIO) {
				t.Errorf("fsync after writes were lost: %v", err)
			}
			if _, err := f.WriteAt([]byte("x"), 0); !errors.Is(err, unix.EIO) {
				t.Errorf("a write after writes were lost: %v", err)
			}
			if err := f.Close(); !errors.Is(err, unix.EIO) {
				t.Errorf("close after writes were lost: %v", err)
			}
			for range 6 {
				must(same(b))
				must(same(a))
				unix.Nanosleep(&unix.Timespec{Nsec: 500_000_000}, nil)
			}
		})
	}
}
