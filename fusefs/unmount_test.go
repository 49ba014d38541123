package fusefs_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// TestUnmountWaits unmounts while the cluster is frozen, right after a rename has returned. df(1)
// and umount(8) still finish, and the mount's process stays until the cluster has the new name.
func TestUnmountWaits(t *testing.T) {
	suite.Long(t)
	masters, cluster := ownCluster(t, "30s", nil)
	t.Cleanup(func() { cluster.cmd.Process.Signal(syscall.SIGCONT) })
	other, _ := mountOf(t, masters)
	for name, end := range map[string]func(dir string, mount *part) error{
		"umount": func(dir string, _ *part) error {
			for _, program := range []string{"df", "stat", "umount"} { // after df the mount knows that no master answers
				if out, err := exec.Command(program, dir).CombinedOutput(); err != nil {
					return fmt.Errorf("%s: %w: %s", program, err, out)
				}
			}
			return nil
		},
		"SIGTERM": func(_ string, mount *part) error { return mount.cmd.Process.Signal(syscall.SIGTERM) },
	} {
		t.Run(name, func(t *testing.T) {
			dir, mount := mountOf(t, masters)
			own := freshDir(t, dir)
			renamed, thaw := "", (*time.Timer)(nil)
			// The rename needs a delegation, and the knowledge that its new name is free. A freeze
			// empties the mount's cache, so each attempt has a new directory.
			for attempt := 0; ; attempt++ {
				old, sub := "", filepath.Join(own, fmt.Sprint(attempt))
				if err := os.Mkdir(sub, 0o755); err != nil {
					t.Fatal(err)
				}
				for i := range 50 {
					old = filepath.Join(sub, fmt.Sprint(i))
					if err := os.WriteFile(old, nil, 0o644); err != nil {
						t.Fatal(err)
					}
				}
				renamed = old + " renamed"
				if err := cluster.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
					t.Fatal(err)
				}
				eventually(t, "every thread has stopped", func() error { return threadsStopped(cluster.cmd.Process.Pid) })
				thaw = time.AfterFunc(6*time.Second, func() { cluster.cmd.Process.Signal(syscall.SIGCONT) })
				if err := os.Rename(old, renamed); err != nil {
					t.Fatal(err)
				}
				if thaw.Stop() { // it has not waited for the cluster
					thaw.Reset(20 * time.Second)
					break
				}
				if attempt == 10 {
					t.Fatal("every rename has waited for the cluster")
				}
			}
			if err := end(dir, mount); err != nil {
				t.Fatal(err)
			}
			if !thaw.Reset(time.Second) {
				t.Error("it has waited for the cluster")
			}
			if err := mount.wait(); err != nil {
				t.Errorf("the mount ended: %v", err)
			}
			if _, err := os.Stat(filepath.Join(other, strings.TrimPrefix(renamed, dir))); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestShutdownBusy shuts down a mount that programs keep using. Every operation that succeeded
// before they got errors must have taken effect.
func TestShutdownBusy(t *testing.T) {
	suite.Long(t)
	dir, mount := mountCluster(t)
	other, _ := mountCluster(t)
	own := freshDir(t, dir)
	fd, err := unix.Open(own, unix.O_DIRECTORY|unix.O_RDONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	made := make(chan int)
	go func() {
		n := 0
		for ; ; n++ {
			f, err := unix.Openat(fd, fmt.Sprint(n), unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY, 0o644)
			if err != nil {
				break
			}
			unix.Close(f)
		}
		made <- n
	}()
	if err := mount.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := mount.wait(); err != nil {
		t.Errorf("the mount ended: %v", err)
	}
	n := <-made
	names, err := os.ReadDir(filepath.Join(other, filepath.Base(own)))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d files", n)
	if len(names) < n || n == 0 {
		t.Errorf("%d files were made, and %d are there", n, len(names))
	}
}

// wait waits until the part has ended by itself.
func (p *part) wait() error {
	p.once.Do(func() { p.err = p.cmd.Wait() })
	return p.err
}
