package blocking

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/suite"
)

// theFile is the node of every name in a bareMount.
const theFile = 2

// bareMount is a file system with one file, which does nothing to keep the kernel's caches right.
type bareMount struct {
	*testing.T
	dir     string
	dev, fd int // /dev/fuse, and the file
	page    int64

	length atomic.Int64  // at first a page and a half
	letter atomic.Uint32 // of which the file consists; at first a
	mode   atomic.Uint32
	hook   atomic.Pointer[func(fuse.Request)]
}

func newBareMount(t *testing.T) *bareMount {
	suite.Need(t, suite.FUSE)
	m := &bareMount{T: t, dir: t.TempDir(), page: int64(os.Getpagesize())}
	m.length.Store(m.page * 3 / 2)
	m.letter.Store('a')
	m.mode.Store(0o644)
	var err error
	m.dev, err = unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	m.must(err)
	m.must(unix.Mount("test", m.dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", m.dev)))
	request := make([]byte, wire.InitSize)
	_, err = unix.Read(m.dev, request)
	m.must(err)
	reply, negotiated, err := wire.AnswerInit(request, wire.InitConfig{
		Flags: wire.InitAsyncRead | wire.InitAutoInvalData | wire.InitBigWrites | wire.InitDirectMmap, MaxReadahead: 1 << 17, PageSize: int(m.page),
	})
	m.must(err)
	_, err = unix.Write(m.dev, reply)
	m.must(err)
	conn := wire.NewConn(os.NewFile(uintptr(m.dev), "/dev/fuse"), negotiated)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			if r, err := conn.ReadRequest(); err == nil {
				wg.Go(func() { m.answer(r) })
			} else if !wire.ReadAgain(err) {
				return
			}
		}
	})
	t.Cleanup(func() {
		m.must(unix.Unmount(m.dir, unix.MNT_FORCE|unix.MNT_DETACH))
		wg.Wait()
		conn.Close()
	})
	m.fd = m.open(0)
	return m
}

func (m *bareMount) must(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *bareMount) answer(request fuse.Request) {
	a := &wire.Attr{Inode: theFile, Mode: unix.S_IFREG | m.mode.Load(), Nlink: 1, Length: m.length.Load()}
	out := wire.NewReply(0)
	switch r := request.(type) {
	case *fuse.ForgetRequest, *fuse.BatchForgetRequest, *fuse.InterruptRequest:
		return
	case *fuse.LookupRequest:
		out.Entry(a, 0, 0)
	case *fuse.GetattrRequest, *fuse.SetattrRequest:
		if r.Hdr().Node == fuse.RootID {
			a.Mode = unix.S_IFDIR | 0o755
		}
		out.AttrOut(a, 0)
	case *fuse.OpenRequest:
		flags := fuse.OpenKeepCache
		if r.Flags&unix.O_DIRECT != 0 {
			flags |= fuse.OpenDirectIO
		}
		out.OpenOut(1, uint32(flags))
	case *fuse.ReadRequest:
		out.Bytes = append(out.Bytes, bytes.Repeat([]byte{byte(m.letter.Load())}, max(0, min(r.Size, int(a.Length-r.Offset))))...)
	case *fuse.WriteRequest:
		out = wire.WriteReply(len(r.Data))
	default:
		out = wire.ErrorReply(wire.NotImplemented)
	}
	if hook := m.hook.Load(); hook != nil {
		(*hook)(request)
	}
	out.MayBlock = true
	_ = out.Send(m.dev, request.Hdr().ID) // The mount may have ended.
}

// during makes a system call, and runs meanwhile before the reply to its first request of a type.
func during[R fuse.Request](m *bareMount, call func(), meanwhile func(R)) {
	m.Helper()
	arrived, answer, returned := make(chan R), make(chan struct{}), make(chan struct{})
	hook := func(request fuse.Request) {
		if r, ok := request.(R); ok && m.hook.Swap(nil) != nil {
			arrived <- r
			<-answer
		}
	}
	m.hook.Store(&hook)
	go func() {
		defer close(returned)
		call()
	}()
	defer func() {
		close(answer)
		<-returned
	}()
	select {
	case r := <-arrived:
		meanwhile(r)
	case <-returned:
		m.Fatalf("the kernel has sent no %T", *new(R))
	}
}

func (m *bareMount) path() string { return filepath.Join(m.dir, "file") }

func (m *bareMount) open(flags int) int {
	fd, err := unix.Open(m.path(), flags|unix.O_RDWR|unix.O_CLOEXEC, 0)
	m.must(err)
	m.Cleanup(func() { unix.Close(fd) })
	return fd
}

// cached returns the kernel's attributes.
func (m *bareMount) cached() (st unix.Statx_t) {
	m.must(unix.Statx(m.fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS, &st))
	return st
}

func (m *bareMount) wantLength(want int64) {
	m.Helper()
	if got := int64(m.cached().Size); got != want {
		m.Errorf("the kernel's length is %d, want %d", got, want)
	}
}

func (m *bareMount) wantByte(offset int64, want byte) {
	m.Helper()
	got := []byte{0}
	if _, err := unix.Pread(m.fd, got, offset); err != nil || got[0] != want {
		m.Errorf("the byte at %d is %q (%v), want %q", offset, got, err, want)
	}
}

func (m *bareMount) write(fd int, offset int64) {
	if _, err := unix.Pwrite(fd, []byte("w"), offset); err != nil {
		m.Error(err)
	}
}

// tryDrop drops the page at an offset, and returns a channel that is closed at the end of that.
func (m *bareMount) tryDrop(offset int64) (blocked bool, ended <-chan struct{}) {
	answers, done := make(chan guardAnswer), make(chan struct{})
	go func() {
		defer close(done)
		doJob(m.dev, jobTryNotify, dropMessage(theFile, offset, 1), func(a guardAnswer) { answers <- a })
	}()
	a := <-answers
	m.must(a.result)
	return len(a.found) > 0, done
}

// invalidate drops the page at an offset, or only the attributes if that is negative.
func (m *bareMount) invalidate(offset int64) {
	_, err := unix.Write(m.dev, dropMessage(theFile, offset, 1))
	m.must(err)
}
