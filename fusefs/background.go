package fusefs

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/internal/async"
)

// The kernel sends read-ahead, mapped pages, direct I/O and RELEASE in the background. It limits
// those requests for the whole mount, and never interrupts them. If the requests of files whose
// servers are down fill the limit, no other file can be read. So the mount raises the limit by as
// many as are stuck, and ends the reads that no program waits for. A limit that is always high
// would let one large direct write take gigabytes of the mount's memory.

const (
	// maxBackground is the usual limit. From congestion requests on, the kernel reduces read-ahead.
	maxBackground = 128
	congestion    = 96
	// maxExtraBackground bounds what the mount adds to both.
	maxExtraBackground = 32 * 1024
	// backgroundCheck is how often the mount looks for requests that it has seen before.
	backgroundCheck = 500 * time.Millisecond
)

// inBackground reports whether the kernel may have made a request in the background.
func inBackground(r fuse.Request) bool {
	switch r.(type) {
	case *fuse.ReadRequest, *fuse.WriteRequest, *fuse.ReleaseRequest:
		return true
	}
	return false
}

// backgroundLimit is the kernel's limit on a mount's background requests.
type backgroundLimit struct {
	device uint64
	begun  chan struct{} // signals such a request
	extra  atomic.Int64  // what the kernel has accepted above maxBackground
}

func newBackgroundLimit(device uint64) *backgroundLimit {
	return &backgroundLimit{device: device, begun: make(chan struct{}, 1)}
}

func (l *backgroundLimit) get() int64 { return maxBackground + l.extra.Load() }

// set changes the limit to extra requests above the usual one. Without root, the kernel may grant
// fewer.
func (l *backgroundLimit) set(extra int64) error {
	dir, err := openConnection(l.device)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	limit, err := unix.Openat(dir, "max_background", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("max_background: %w", err)
	}
	defer unix.Close(limit)
	threshold, err := unix.Openat(dir, "congestion_threshold", unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("congestion_threshold: %w", err)
	}
	defer unix.Close(threshold)

	write := func(fd int, n int64) error {
		_, err := unix.Write(fd, strconv.AppendInt(nil, n, 10))
		return err
	}
	l.extra.Store(min(extra, l.extra.Load()))
	// Each write wakes only one of the threads that wait for the limit.
	for n := min(l.extra.Load()+1, extra); n <= extra && err == nil; n++ {
		err = write(limit, maxBackground+n)
	}
	text := make([]byte, 16)
	n, readErr := unix.Read(limit, text)
	if err = errors.Join(err, readErr); err != nil {
		return fmt.Errorf("max_background: %w", err)
	}
	granted, err := strconv.ParseInt(strings.TrimSpace(string(text[:n])), 10, 64)
	if err != nil {
		return err
	}
	l.extra.Store(max(0, granted-maxBackground))
	return write(threshold, congestion+l.extra.Load())
}

// openConnection opens a mount's directory in the file system fusectl. If that is not mounted, as
// in most containers, root gets a private instance.
func openConnection(device uint64) (dir int, err error) {
	const flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC
	name := fmt.Sprint(unix.Major(device)<<20 | unix.Minor(device)) // This is the kernel's own encoding.
	path := "/sys/fs/fuse/connections/" + name
	dir, err = unix.Open(path, flags, 0)
	if err == nil && unix.Faccessat(dir, "max_background", unix.W_OK, 0) == nil {
		return dir, nil
	}
	if err == nil {
		unix.Close(dir)
	}
	instance, err := unix.Fsopen("fusectl", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return -1, fmt.Errorf("%s is missing or read-only, and mounting fusectl fails: %w", path, err)
	}
	defer unix.Close(instance)
	if err := unix.FsconfigCreate(instance); err != nil {
		return -1, fmt.Errorf("creating fusectl: %w", err)
	}
	root, err := unix.Fsmount(instance, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("mounting fusectl: %w", err)
	}
	defer unix.Close(root)
	return unix.Openat(root, name, flags, 0)
}

// watchBackground looks after the slow background requests until ctx ends. It sleeps while there
// are none.
func (s *Server) watchBackground(ctx context.Context) {
	if s.saved.inherited {
		_ = s.background.set(0) // The previous worker may have raised the limit.
	}
	var known map[fuse.RequestID]bool
	for warned := false; ; {
		if len(known) == 0 {
			select {
			case <-s.background.begun:
			case <-ctx.Done():
				return
			}
		}
		if async.Sleep(ctx, backgroundCheck) != nil {
			return
		}
		var slow []running
		known, slow = s.backgroundRequests(known)
		s.endAbandonedReads(slow)
		if err := s.setBackground(ctx, s.extraBackground(len(slow))); err != nil && !warned {
			warned = true
			s.log.Warn("cannot raise the kernel's limit on background requests; files whose chunkservers are down can delay the reads of others", "error", err)
		}
	}
}

// setBackground changes the limit, and has the kernel send the requests that fit now.
func (s *Server) setBackground(ctx context.Context, extra int64) error {
	before := s.background.extra.Load()
	if extra == before {
		return nil
	}
	if err := s.background.set(extra); err != nil || s.background.extra.Load() <= before {
		return err
	}
	// The kernel looks at its queue only when a background request begins or ends, such as the
	// RELEASE of a directory. If this one fails, a program's next close has the same effect.
	ctx, cancel := context.WithTimeout(ctx, backgroundCheck)
	defer cancel()
	_ = s.notifier.OpenDir(ctx, s.inspections.dir, s.inspections.device, virtualName)
	return nil
}

// backgroundRequests returns the ids of the running background requests, and those of the requests
// that were known before.
func (s *Server) backgroundRequests(known map[fuse.RequestID]bool) (all map[fuse.RequestID]bool, slow []running) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all = map[fuse.RequestID]bool{}
	for id, op := range s.running {
		if !inBackground(op.request) {
			continue
		}
		if all[id] = true; known[id] {
			slow = append(slow, op)
		}
	}
	return all, slow
}

// extraBackground returns by how much the limit should exceed the usual one. Further stuck requests
// may be waiting in the kernel, so it adds twice the slow ones. It adds none for a slow link, which
// more requests would only overload.
func (s *Server) extraBackground(slow int) int64 {
	if slow == 0 || !s.hasBegun() {
		return 0
	}
	extra := int64(min(2*slow, maxExtraBackground))
	if s.backend.AwaitsChunkserver() {
		return extra
	}
	return min(extra, s.background.extra.Load())
}

// endAbandonedReads cancels the reads for the page cache whose threads have ended. Another thread
// that waits for those pages gets no error, because the kernel then reads them again.
func (s *Server) endAbandonedReads(slow []running) {
	for _, op := range slow {
		if r, ok := op.request.(*fuse.ReadRequest); ok && !r.Dir && fillsPages(r) && s.processes.Ending(r.Pid) {
			op.cancel()
		}
	}
}
