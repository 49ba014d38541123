package kv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// These tests run a store in a process of its own, on an ext4 file system of its own, and break
// things below Badger. Several of the faults kill that process.

// diskFault is a fault that begins at a message of Badger.
type diskFault struct {
	begin func(disk string) error
	// inFlush and inCompaction are what the next start finds: "whole" or "damaged". An empty string
	// allows both.
	inFlush, inCompaction string
}

func diskFaults() map[string]diskFault {
	return map[string]diskFault{
		"no space":       {func(disk string) error { return leaveFree(disk, 0) }, "whole", ""},
		"no inodes":      {takeInodes, "whole", "damaged"},
		"no descriptors": {func(string) error { return unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{}) }, "whole", "whole"},
		"msync fails":    {func(string) error { return failMsync() }, "whole", "damaged"},
		"all I/O fails":  {shutDown, "whole", "whole"},
		"kill":           {func(string) error { return unix.Kill(os.Getpid(), unix.SIGKILL) }, "whole", "whole"},
	}
}

const fillerDir = "filler"

// leaveFree takes all but so many bytes of a disk.
func leaveFree(disk string, bytes int64) error {
	f, err := os.Create(filepath.Join(disk, fillerDir, "space"))
	if err != nil {
		return err
	}
	defer f.Close()
	var size int64
	for step := int64(64 << 20); step >= 4096; {
		_, free, err := diskUsage(disk)
		if err != nil {
			return err
		}
		if free-step < bytes && bytes > 0 || unix.Fallocate(int(f.Fd()), 0, size, step) != nil {
			step /= 2
		} else {
			size += step
		}
	}
	return nil
}

func takeInodes(disk string) error {
	for i := 0; ; i++ {
		if err := os.WriteFile(filepath.Join(disk, fillerDir, fmt.Sprint(i)), nil, 0o600); errors.Is(err, unix.ENOSPC) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// failMsync makes every msync of this process return EIO, as after a failed write to the disk.
func failMsync() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_MSYNC, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EIO)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	return nil
}

// shutDown makes ext4 fail every call and forget what was not synced, as when its disk dies.
func shutDown(disk string) error {
	const ioctlShutdown, withoutLogFlush = 0x8004587d, 2
	f, err := os.Open(disk)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.IoctlSetPointerInt(int(f.Fd()), ioctlShutdown, withoutLogFlush)
}

// ext4 mounts a new file system, and returns its directory and a function that mounts it again.
func ext4(t *testing.T, mib int) (disk string, remount func()) {
	t.Helper()
	suite.Need(t, suite.Namespaces, "mkfs.ext4", "/dev/loop-control")
	run := func(args ...string) {
		t.Helper()
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	image, disk := filepath.Join(t.TempDir(), "image"), t.TempDir()
	run("mkfs.ext4", "-q", "-b", "4096", "-m", "0", "-N", "512", image, fmt.Sprint(mib, "M"))
	run("mount", "-o", "loop", image, disk)
	t.Cleanup(func() { run("umount", "--lazy", disk) })
	must(t, os.Mkdir(filepath.Join(disk, fillerDir), 0o700))
	return disk, func() {
		run("umount", disk)
		run("mount", "-o", "loop", image, disk)
	}
}

const childDisk = "DFS_TEST_KV_DISK"

// runChild runs the calling test in another process, in which the variable childDisk is set.
func runChild(t *testing.T, disk string) (output string, err error) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.timeout=5m", "-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
	cmd.Env = append(os.Environ(), childDisk+"="+disk)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestFaultsBelowBadger requires that a store never goes on after a fault, and that the next start
// either finds everything that was synced or refuses the state.
func TestFaultsBelowBadger(t *testing.T) {
	suite.Long(t)
	template := sync.OnceValue(func() string {
		dir := t.TempDir()
		beforeCompaction(t, dir, 1)
		return dir
	})
	for name, fault := range diskFaults() {
		for _, c := range []struct{ name, at, want string }{{"flush", atFlush, fault.inFlush}, {"compaction", atCompaction, fault.inCompaction}} {
			t.Run(name+" in a "+c.name, func(t *testing.T) {
				if disk := os.Getenv(childDisk); disk != "" {
					sufferFault(t, disk, c.at, fault)
				}
				disk, remount := ext4(t, 96)
				dir := filepath.Join(disk, "state")
				must(t, os.CopyFS(dir, os.DirFS(template())))
				remount()
				t.Parallel()
				out, _ := runChild(t, disk)
				var synced uint64
				if _, err := fmt.Sscanf(out, "fault begins at synced index %d", &synced); err != nil || strings.Contains(out, "went on") ||
					strings.Contains(out, "test timed out") {
					t.Fatalf("the store's process printed:\n%.3000s", out)
				}
				t.Logf("%.400s", out)
				remount()
				must(t, os.RemoveAll(filepath.Join(disk, fillerDir)))
				db, err := Open(dir, small)
				if errors.Is(err, dfserr.ErrCorrupt) && c.want != "whole" {
					return
				}
				must(t, err)
				defer db.Close()
				must(t, db.VerifyHash(t.Context()))
				if c.want == "damaged" || uint64(db.Applied()) < synced {
					t.Errorf("the state opens at index %d; index %d was synced", db.Applied(), synced)
				}
			})
		}
	}
}

// sufferFault writes until a flush and a compaction have run, and ends the process when the store
// fails, as a master does.
func sufferFault(t *testing.T, disk, at string, fault diskFault) {
	var h hooks
	opts := h.attach(small)
	opts.OnFail = func(err error) {
		fmt.Println("failed:", err)
		os.Exit(1)
	}
	db := mustOpen(t, filepath.Join(disk, "state"), opts)
	must(t, writeNoise(db, 1000))
	synced, err := db.SyncTo()
	must(t, err)
	compacted := h.reached(atCompacted)
	h.on(at, func() {
		fmt.Println("fault begins at synced index", uint64(synced))
		if err := fault.begin(disk); err != nil {
			fmt.Println("the store went on, because the fault did not begin:", err)
			os.Exit(1)
		}
	})
	must(t, fillMemtable(db))
	<-compacted
	fmt.Println("the store went on")
	os.Exit(1)
}

// TestDeletionsAtTheFloor deletes keys on a nearly full disk for as long as the limits allow, with
// the memtable and level 0 nearly full. The compaction that follows used to kill the process.
//
// It must not run in parallel with tests that reopen a store, because each child process holds
// copies of their file locks until it calls exec.
func TestDeletionsAtTheFloor(t *testing.T) {
	suite.Long(t)
	disk := os.Getenv(childDisk)
	if disk == "" {
		disk, _ = ext4(t, 400)
		if out, err := runChild(t, disk); err != nil {
			t.Fatalf("%v:\n%.3000s", err, out)
		}
		return
	}
	var h hooks
	compacted := h.reached(atCompacted)
	db := mustOpen(t, filepath.Join(disk, "state"), h.attach(Options{CacheBytes: 8 << 20}))
	defer db.Close()
	for range 7 {
		flushed := h.reached(atFlush)
		for !isClosed(flushed) {
			must(t, writeNoise(db, 1))
		}
	}
	must(t, writeNoise(db, 11<<10))
	space, err := NewSpace(disk, SpaceOptions{Ballast: -1, Refresh: time.Nanosecond})
	must(t, err)
	space.Follow(db)
	// The free space rises in steps until the limits allow the deletions.
	flushed := h.reached(atFlush)
	for free := int64(68 << 20); !isClosed(flushed); free += 1 << 20 {
		if free > 160<<20 {
			t.Fatalf("deletions are refused with ample space: %v", space.CheckAny())
		}
		must(t, leaveFree(disk, free))
		for !isClosed(flushed) && space.CheckAny() == nil {
			index := db.Applied() + 1
			txn := db.Begin(index)
			must(t, txn.Delete(fmt.Appendf(nil, "k/%06d/00", index%400)))
			must(t, txn.Set([]byte("counters"), fmt.Appendf(make([]byte, 16<<10), "%d", index)))
			must(t, errors.Join(txn.Commit(), db.Flush()))
		}
	}
	<-compacted
	must(t, db.VerifyHash(t.Context()))
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
