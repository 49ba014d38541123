package fusefs_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
)

// lateOffset is where the kernel reads ahead in these tests.
const lateOffset = 1 << 20

// late is a backend that answers the first READ at lateOffset while the kernel waits for the
// attributes of a file that was truncated below that offset.
type late struct {
	fusefs.Backend
	once        sync.Once
	asked, read chan struct{}
}

func newLate(b fusefs.Backend) *late {
	return &late{Backend: b, asked: make(chan struct{}), read: make(chan struct{})}
}

func (l *late) GetAttrShared(ctx context.Context, inode dfs.InodeID) (fusefs.Attr, bool, error) {
	if a, _, err := l.Backend.GetAttrShared(ctx, inode); err == nil && a.Length < lateOffset {
		l.once.Do(func() { close(l.asked) })
		<-l.read
	}
	return l.Backend.GetAttrShared(ctx, inode)
}

func (l *late) Open(ctx context.Context, who client.Caller, inode dfs.InodeID, read, write, appends bool) (fusefs.File, fusefs.Attr, error) {
	f, a, err := l.Backend.Open(ctx, who, inode, read, write, appends)
	return lateFile{f, l}, a, err
}

type lateFile struct {
	fusefs.File
	*late
}

func (f lateFile) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if off == lateOffset {
		<-f.asked
		defer close(f.read)
	}
	return f.File.ReadAt(ctx, p, off)
}

func (f lateFile) ReadViews(ctx context.Context, p []byte, off int64) (int, [][]byte, func(), error) {
	n, err := f.ReadAt(ctx, p, off)
	return n, nil, func() {}, err
}

// sharedFile creates a file of a given length, and opens it for writing on one mount and for
// reading on another. The reader's kernel gets the first pages, and reads ahead only on request.
func sharedFile(t *testing.T, writes, reads string, length int) (w *os.File, fd int) {
	t.Helper()
	dir := freshDir(t, writes)
	// The reader opens the file before any writer, because it would bypass the page cache
	// otherwise.
	must(t, unix.Mknod(filepath.Join(dir, "f"), unix.S_IFREG|0o644, 0))
	must(t, os.Truncate(filepath.Join(dir, "f"), int64(length)))
	fd, err := unix.Open(filepath.Join(reads, filepath.Base(dir), "f"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { unix.Close(fd) })
	w, err = os.OpenFile(filepath.Join(dir, "f"), os.O_RDWR, 0)
	must(t, err)
	t.Cleanup(func() { w.Close() })
	_, err = w.Write(bytes.Repeat([]byte("o"), length))
	must(t, err)
	must(t, unix.Fadvise(fd, 0, 0, unix.FADV_RANDOM))
	wantAt(t, fd, 0, 16384, bytes.Repeat([]byte("o"), 16384))
	return w, fd
}

// wantAt reads n bytes at an offset.
func wantAt(t *testing.T, fd int, off int64, n int, want []byte) {
	t.Helper()
	got := make([]byte, n)
	n, err := unix.Pread(fd, got, off)
	must(t, err)
	if !bytes.Equal(got[:n], want) {
		t.Fatalf("read %d bytes at %d, %.8q…; want %d, %.8q…", n, off, got[:n], len(want), want)
	}
}

// A short read-ahead made the kernel discard the reply that should have told a read that another
// mount had truncated the file. The read returned the truncated bytes.
func TestReadAheadMeetsTheNewEnd(t *testing.T) {
	other, _ := mountCluster(t)
	for _, pages := range []int{1, 8} {
		t.Run(fmt.Sprint(pages, " pages"), func(t *testing.T) {
			mount, _ := mountOf(t, masters(t), "late")
			w, fd := sharedFile(t, other, mount, 2*lateOffset)
			must(t, unix.Fadvise(fd, lateOffset, int64(pages*os.Getpagesize()), unix.FADV_WILLNEED))
			must(t, w.Truncate(0))
			now := bytes.Repeat([]byte("n"), 5000)
			_, err := w.WriteAt(now, 0)
			must(t, err)
			wantAt(t, fd, 0, 16384, now)
			wantAt(t, fd, 8192, 16384, nil)
		})
	}
}

// An end of file that a read-ahead has hit does not hide later writes beyond it.
func TestFileGrowsAfterShortReadAhead(t *testing.T) {
	other, _ := mountCluster(t)
	mount, _ := mountCluster(t)
	w, fd := sharedFile(t, other, mount, 2*lateOffset)
	must(t, w.Truncate(5000))
	must(t, unix.Fadvise(fd, lateOffset, 1, unix.FADV_WILLNEED))
	m, err := unix.Mmap(fd, lateOffset, 1, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(m)
	unix.Madvise(m, unix.MADV_POPULATE_READ) // waits for the page, and finds it beyond the end
	_, err = w.WriteAt([]byte("new"), 3*lateOffset)
	must(t, err)
	wantAt(t, fd, 3*lateOffset, 100, []byte("new"))
}
