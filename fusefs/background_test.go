package fusefs_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

const stuckReaders = 1000

// stalled is a file system in which the first file to be opened lies on a stopped chunkserver.
// statfs counts the waiting reads as inodes.
type stalled struct {
	fusefs.Backend
	first   atomic.Uint64
	waiting atomic.Int64
}

func (s *stalled) AwaitsChunkserver() bool { return s.waiting.Load() > 0 }

func (s *stalled) GetAttrShared(_ context.Context, inode dfs.InodeID) (fusefs.Attr, bool, error) {
	return fusefs.Attr{Inode: inode, Mode: syscall.S_IFREG | 0o644, Nlink: 1, Length: stuckReaders * dfs.MiB}, false, nil
}

func (s *stalled) Open(ctx context.Context, _ client.Caller, inode dfs.InodeID, _, _, _ bool) (fusefs.File, fusefs.Attr, error) {
	s.first.CompareAndSwap(0, uint64(inode))
	a, _, err := s.GetAttrShared(ctx, inode)
	return stalledFile{s: s, waits: s.first.Load() == uint64(inode)}, a, err
}

func (s *stalled) StatFS(context.Context) (fusefs.Totals, error) {
	return fusefs.Totals{Inodes: s.waiting.Load()}, nil
}

type stalledFile struct {
	hungFile
	s     *stalled
	waits bool
}

func (f stalledFile) ReadAt(ctx context.Context, p []byte, _ int64) (int, error) {
	if !f.waits {
		clear(p)
		return len(p), nil
	}
	f.s.waiting.Add(1)
	defer f.s.waiting.Add(-1)
	<-ctx.Done()
	return 0, ctx.Err()
}

func (f stalledFile) ReadViews(ctx context.Context, p []byte, off int64) (int, [][]byte, func(), error) {
	n, err := f.ReadAt(ctx, p, off)
	return n, nil, func() {}, err
}

// playReaders reads a file at many places at once. Each read has its own descriptor, or a congested
// kernel would take most of them for read-ahead, skip that, and read in the foreground.
func playReaders(name string) error {
	var files []*os.File
	for range stuckReaders {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		files = append(files, f)
	}
	for i, f := range files {
		go f.ReadAt(make([]byte, 1), int64(i)*dfs.MiB+dfs.MiB/2)
	}
	fmt.Println(ready)
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

func TestStuckReadsHoldUpNoOthers(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE, suite.Root)
	dir := mountPoint(t)
	mount, err := start(roleStalled, dir)
	must(t, err)
	defer mount.kill()
	defer unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) // This ends everything if the test fails.
	waiting := func(want uint64) func() error {
		return func() error {
			var st unix.Statfs_t
			if err := unix.Statfs(dir, &st); err != nil || st.Files-st.Ffree != want {
				return errors.Join(err, fmt.Errorf("%d reads are waiting", st.Files-st.Ffree))
			}
			return nil
		}
	}

	job, err := start(roleReaders, dir+"/"+fakeName(0))
	must(t, err)
	defer job.kill()
	eventually(t, "the kernel has sent all reads", waiting(stuckReaders))
	other := exec.Command("head", "-c", "1M", dir+"/"+fakeName(1))
	must(t, other.Start())
	eventually(t, "another file can be read", func() error { return ended(other.Process.Pid) })
	must(t, other.Wait())

	must(t, waiting(stuckReaders)())
	job.kill()
	eventually(t, "the reads of the killed job end", waiting(0))
}
