package fusefs_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

// sendfile(2) and splice(2) send no GETATTR, so a web server kept sending a file's old bytes.
func TestOpenDescriptorsCatchUp(t *testing.T) {
	suite.Long(t)
	other, _ := mountCluster(t)
	mount, process := mountCluster(t)
	dir := filepath.Base(freshDir(t, other))
	const room = 60_000 // in a pipe
	calls := map[string]func(pipe, fd int) (int, error){
		"sendfile": func(pipe, fd int) (int, error) { return unix.Sendfile(pipe, fd, new(int64), room) },
		"splice": func(pipe, fd int) (int, error) {
			n, err := unix.Splice(fd, new(int64), pipe, nil, room, 0)
			return int(n), err
		},
	}
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	defer w.Close()
	open, modes := map[string]int{}, map[string]int{"sendfile": unix.O_RDONLY, "splice": unix.O_RDWR}
	for i, length := range []int{100, 100, 20_000, 20_000, 30_000, 5000} {
		want := bytes.Repeat([]byte{byte('a' + i)}, length)
		if length == 30_000 { // The second file's lease then ends without a recall.
			must(t, process.cmd.Process.Signal(unix.SIGSTOP))
		}
		for name := range calls {
			f, err := os.OpenFile(filepath.Join(other, dir, name), os.O_CREATE|os.O_WRONLY, 0o644)
			must(t, err)
			if _, err = f.Write(want); length == 5000 {
				must(t, f.Truncate(5000))
			}
			must(t, errors.Join(err, f.Close()))
		}
		must(t, process.cmd.Process.Signal(unix.SIGCONT))
		for name, call := range calls {
			if i == 0 {
				open[name], err = unix.Open(filepath.Join(mount, dir, name), modes[name]|unix.O_CLOEXEC, 0)
				must(t, err)
				defer unix.Close(open[name])
			}
			eventually(t, name+" returns the new bytes", func() error {
				n, err := call(int(w.Fd()), open[name])
				must(t, err)
				got := make([]byte, n)
				if _, err := io.ReadFull(r, got); err != nil || !bytes.Equal(got, want) {
					return fmt.Errorf("%d bytes, %.8q… (%v); want %d, %.8q…", n, got, err, length, want)
				}
				return nil
			})
		}
	}
}

// The drop before a read makes the kernel discard the reply, with the new permissions and length.
func TestKernelLearnsWhatOnlyRepliesBring(t *testing.T) {
	suite.Long(t)
	other, _ := mountCluster(t)
	mount, _ := mountCluster(t)
	w, fd := sharedFile(t, other, mount, 20_000)
	for _, want := range []unix.Statx_t{{Mode: 0o600, Size: 20_000}, {Mode: 0o600, Size: 19_000}} {
		must(t, errors.Join(w.Chmod(os.FileMode(want.Mode)), w.Truncate(int64(want.Size))))
		wantAt(t, fd, 0, 1, []byte("o"))
		var got unix.Statx_t
		must(t, unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS, &got))
		if got.Mode&0o777 != want.Mode || got.Size != want.Size {
			t.Errorf("the kernel has the mode %o and the length %d, want %o and %d", got.Mode, got.Size, want.Mode, want.Size)
		}
	}
}

// After umount -l, no path leads to the file.
func TestTruncationReachesADetachedMount(t *testing.T) {
	suite.Long(t)
	other, _ := mountCluster(t)
	mount, _ := mountCluster(t)
	w, fd := sharedFile(t, other, mount, 20_000)
	must(t, unix.Unmount(mount, unix.MNT_DETACH))
	for _, length := range []int64{19_000, 100} {
		must(t, w.Truncate(length))
		if end, err := unix.Seek(fd, 0, io.SeekEnd); err != nil || end != length {
			t.Errorf("the end is at %d (%v), want %d", end, err, length)
		}
		wantAt(t, fd, length-1, 100, []byte("o"))
	}
}

func TestOneProgramSparesTheGuard(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "Linux 6.6")
	mount, _ := mountCluster(t)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	guardCalls := func(flags int) int {
		r := &recorder{board: &board{}, plan: plan{
			Dir: freshDir(t, mount), Flags: flags | unix.O_CREAT | unix.O_RDWR, Steps: 100, Leads: true,
			Actions: []action{extend, extend, readEnd, readStart, overwriteStart, cutEnd, growEnd, statPath, statOpen, seekEnd},
		}}
		before := metric(t, mount, "guard_calls_total")
		r.board.leaders.Add(1)
		r.open()
		r.run()
		r.close()
		return metric(t, mount, "guard_calls_total") - before
	}
	for _, flags := range []int{0, unix.O_APPEND} {
		if guardCalls(flags) > 0 { // A stall of the machine can end the lease.
			if n := guardCalls(flags); n > 0 {
				t.Errorf("with the flags %#o, one program has caused %d calls to the guard", flags, n)
			}
		}
	}
}

// A page that was read again during a write, and then changed through a mapping, undid that write.
func TestWritesBesideAMapping(t *testing.T) {
	suite.Long(t)
	other, _ := mountCluster(t)
	mount, _ := mountCluster(t)
	t.Run("shared", func(t *testing.T) { writeBesideAMapping(t, other, mount) })
	t.Run("with write-back", func(t *testing.T) { writeBesideAMapping(t, mount, mount) })
}

func writeBesideAMapping(t *testing.T, other, mount string) {
	remote, reader := sharedFile(t, other, mount, 20_000)
	f, err := os.OpenFile(fmt.Sprint("/proc/self/fd/", reader), os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	page, err := unix.Mmap(int(f.Fd()), 0, os.Getpagesize(), unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(page)
	var wg sync.WaitGroup
	var done atomic.Bool
	for _, use := range []func(){
		func() { _, _ = unix.Getrandom(page[:1], 0) }, // A fault outside a system call would stop Go's scheduler.
		func() { _, _ = unix.Pread(reader, make([]byte, 1), 0) },
		func() { _, _ = f.Stat() },
	} {
		wg.Go(func() {
			for !done.Load() {
				use()
				unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
			}
		})
	}
	got := make([]byte, 600)
	for i := 0; i < len(got) && err == nil; i++ {
		_, err = f.WriteAt([]byte("w"), int64(1+i))
	}
	done.Store(true)
	wg.Wait()
	must(t, errors.Join(err, f.Sync()))
	must(t, unix.Madvise(page, unix.MADV_DONTNEED))
	must(t, unix.Fadvise(reader, 0, 0, unix.FADV_DONTNEED))
	_, err = remote.ReadAt(got, 1)
	if n := bytes.Count(got, []byte("w")); n != len(got) {
		t.Errorf("the file has %d of %d writes (%v)", n, len(got), err)
	}
}
