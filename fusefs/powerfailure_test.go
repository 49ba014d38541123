package fusefs_test

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/fusefs"
	"dfs/internal/suite"
)

// Tests of programs on a mount that keeps its power while the servers lose theirs.

var (
	syncedText = bytes.Repeat([]byte("synced  "), 3000)
	lostText   = bytes.Repeat([]byte("lost    "), 3000)
)

// blackout is a guarded mount, in its root, on a cluster of its own.
type blackout struct {
	*scene
	cluster *part
	file    string // has syncedText at first
}

func runBlackouts(t *testing.T, cases map[string]func(*blackout)) {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	for name, run := range cases {
		t.Run(name, func(t *testing.T) {
			cluster, err := start(roleCluster, t.TempDir(), "30s", "crashable")
			must(t, err)
			t.Cleanup(cluster.kill)
			s := &scene{T: t, mount: mountPoint(t), traps: t.TempDir()}
			s.guard, err = start(roleGuarded, s.mount, cluster.said, "dirsync", "traps="+s.traps)
			must(t, err)
			t.Cleanup(func() { s.guard.stop() })
			s.here = s.mount
			b := &blackout{s, cluster, s.mount + "/f"}
			b.must(errors.Join(os.Chmod(s.mount, 0o777), os.WriteFile(b.file, syncedText, 0o666), fusefs.Flush(b.file)))
			run(b)
		})
	}
}

func (b *blackout) failPower() { b.must(b.cluster.command("powerfail", 0)) }

func (b *blackout) opens(path string, flags int) *os.File {
	b.Helper()
	f, err := os.OpenFile(path, flags, 0o666)
	b.must(err)
	b.Cleanup(func() { f.Close() })
	return f
}

// overwrites writes lostText, and waits until the replicas have it. The file stays open, because
// the leader would soon sync a closed one.
func (b *blackout) overwrites(path string) *os.File {
	b.Helper()
	f := b.opens(path, os.O_RDWR|os.O_CREATE)
	_, err := f.WriteAt(lostText, 0)
	b.must(err)
	b.awaitReplicas(path)
	return f
}

func (b *blackout) awaitReplicas(path string) {
	_, err := b.opens(path, os.O_RDONLY|unix.O_DIRECT).Read(alignedBuffer(b, 4096))
	b.must(err)
}

func reads(f *os.File) error {
	_, err := f.ReadAt(make([]byte, 10), 0)
	return err
}

func (b *blackout) reopenAndRead() error {
	_, err := os.ReadFile(b.file)
	return err
}

func (b *blackout) wantText(path string, want []byte) {
	b.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		b.Errorf("%s has %d bytes, %.16q, %v; want %.16q", path, len(got), got, err, want)
	}
}

// shell runs a script, which stops at each "pause" until the returned function is called. The last
// call waits for its end.
func (b *blackout) shell(script string) (resume func()) {
	cmd := exec.Command("env", "-C", b.mount, "bash", "-c", "pause() { echo; read -r; }; "+script)
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	b.must(errors.Join(inErr, outErr, cmd.Start()))
	b.Cleanup(func() { in.Close(); cmd.Wait() })
	lines := bufio.NewScanner(out)
	lines.Scan()
	return func() {
		if io.WriteString(in, "\n"); !lines.Scan() {
			cmd.Wait()
		}
	}
}

// faults reports whether a read of a mapped byte raises SIGBUS.
func faults(mapped []byte) (faulted bool) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { faulted = recover() != nil }()
	return mapped[0] == 0
}

func TestCallsAfterALoss(t *testing.T) {
	runBlackouts(t, map[string]func(*blackout){
		"an overwrite": func(b *blackout) {
			reader, f := b.opens(b.file, os.O_RDONLY), b.overwrites(b.file)
			b.failPower()
			b.want("a new descriptor", b.reopenAndRead(), unix.EIO)
			_, err := f.WriteAt(lostText[:1], 0)
			b.want("write", err, unix.EIO)
			b.want("ftruncate", f.Truncate(1), unix.EIO)
			b.want("ftruncate to 0", f.Truncate(0), unix.EIO)
			b.want("ftruncate of a new descriptor", b.opens(b.file, os.O_RDWR).Truncate(1), unix.EIO)
			b.want("fallocate", unix.Fallocate(int(b.opens(b.file, os.O_RDWR).Fd()), 0, 0, 1<<20), unix.EIO)
			b.want("flush", fusefs.Flush(b.file), unix.EIO)
			b.want("close", f.Close(), unix.EIO)
			b.want("a new descriptor after these errors", b.reopenAndRead(), unix.EIO)
			b.want("fsync", b.opens(b.file, os.O_RDWR).Sync(), unix.EIO)
			b.wantText(b.file, syncedText)
			b.want("an old descriptor", reads(reader), unix.EIO)
		},
		"a new file": func(b *blackout) {
			f := b.overwrites(b.mount + "/new")
			b.failPower()
			b.want("rename", os.Rename(f.Name(), b.file), unix.EIO)
			b.wantText(b.file, syncedText)
			for range 3 { // The kernel may cache the new length.
				_, err := f.Stat()
				b.must(err)
				b.want("a read beyond the end", reads(f), unix.EIO)
			}
			for _, whence := range []int{io.SeekEnd, unix.SEEK_DATA} {
				_, err := f.Seek(0, whence)
				b.want("lseek", err, unix.EIO)
			}
			b.must(os.WriteFile(f.Name(), lostText, 0o666))
			b.wantText(f.Name(), lostText)
		},
		"a mapping": func(b *blackout) {
			mapped, err := unix.Mmap(int(b.opens(b.file, os.O_RDWR).Fd()), 0, len(lostText), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
			b.must(err)
			defer unix.Munmap(mapped)
			copy(mapped, lostText)
			b.awaitReplicas(b.file) // A direct read writes the pages back.
			b.failPower()
			b.want("a new descriptor", b.reopenAndRead(), unix.EIO)
			if !faults(mapped) && mapped[0] != lostText[0] {
				b.Error("the mapping has the older bytes")
			}
			b.want("msync", unix.Msync(mapped, unix.MS_SYNC), unix.EIO)
		},
	})
}

func TestLossEndsWithItsProgram(t *testing.T) {
	const write = `printf %9000s lost >&3; dd if=f iflag=direct count=8 of=/dev/null status=none`
	runBlackouts(t, map[string]func(*blackout){
		"a fork has written": func(b *blackout) {
			end := b.shell(`exec 3<>f; (` + write + `); pause; exec 3>&-; pause`)
			b.failPower()
			b.want("while the file is open", b.reopenAndRead(), unix.EIO)
			end()
			b.want("after its close", b.reopenAndRead(), unix.EIO)
			end()
			b.wantText(b.file, syncedText)
			b.must(b.overwrites(b.file).Sync())
			b.must(b.as(bob, func() error { return fusefs.Flush(b.file) }))
			b.want("the first flush", fusefs.Flush(b.file), unix.EIO)
			b.must(fusefs.Flush(b.file))
			b.wantTaken(0, b.file)
		},
		"its first process has left a fork behind": func(b *blackout) {
			// The fork reads its pauses from descriptor 4, and waits for the end of its parent.
			end := b.shell(`exec 3<>f 4<&0; ` + write + `; exec 3>&-; exec 5> >(cat; exec <&4; pause; pause)`)
			b.failPower()
			b.want("while the fork runs", b.reopenAndRead(), unix.EIO)
			end()
			b.want("while it still runs", b.reopenAndRead(), unix.EIO)
		},
		"another program has written through its descriptor": func(b *blackout) {
			b.shell(`exec 3<>f; ` + strings.Replace(write, "printf", "env printf", 1) + `; pause`)
			b.failPower()
			b.wantText(b.file, syncedText)
			b.want("sync FILE", b.opens(b.file, os.O_RDONLY).Sync(), unix.EIO)
		},
		"the kernel has written for a loop device": func(b *blackout) {
			suite.Need(b, "/dev/loop-control", "losetup")
			out, err := exec.Command("losetup", "--find", "--show", b.file).Output()
			b.must(err)
			device := b.opens(strings.TrimSpace(string(out)), os.O_RDWR|unix.O_DIRECT)
			b.Cleanup(func() { b.must(unix.IoctlSetInt(int(device.Fd()), unix.LOOP_CLR_FD, 0)) })
			_, err = device.Write(alignedBuffer(b, 8192))
			b.must(err)
			b.awaitReplicas(b.file)
			b.failPower()
			b.wantText(b.file, syncedText)
			b.want("sync FILE", b.opens(b.file, os.O_RDONLY).Sync(), unix.EIO)
		},
		"the mount has restarted": func(b *blackout) {
			suite.Need(b, "Linux 6.9")
			end := b.shell(`exec 3<>f; ` + write + `; pause`)
			b.kill()
			b.failPower()
			b.want("while it runs", b.reopenAndRead(), unix.EIO)
			b.kill()
			b.want("after another crash", b.reopenAndRead(), unix.EIO)
			end()
			b.wantText(b.file, syncedText)
		},
	})
}

func TestFlushOfAnotherUserSucceedsAfterALoss(t *testing.T) {
	runBlackouts(t, map[string]func(*blackout){"": func(b *blackout) {
		b.must(b.as(alice, func() error { b.overwrites(b.file); return nil }))
		b.failPower()
		for _, uid := range []int{bob, alice, alice, bob} {
			err := b.as(uid, func() error { return fusefs.Flush(b.file) })
			if errors.Is(err, unix.EIO) != (uid == alice) {
				b.Errorf("the flush of user %d returns %v", uid, err)
			}
			if uid == alice { // Her descriptor is still open.
				b.wantTaken(alice, b.file)
			}
		}
	}})
}

func TestSyncOfAnotherUserEndsNoLoss(t *testing.T) {
	runBlackouts(t, map[string]func(*blackout){"": func(b *blackout) {
		b.must(b.as(alice, func() error { b.overwrites(b.file); return nil }))
		b.failPower()
		syncs := func() error { return b.opens(b.file, os.O_RDONLY).Sync() }
		b.want("the other user's sync", b.as(bob, syncs), unix.EIO)
		b.want("a new descriptor", b.reopenAndRead(), unix.EIO)
		b.want("the writer's sync", b.as(alice, syncs), unix.EIO)
		b.wantText(b.file, syncedText)
	}})
}
