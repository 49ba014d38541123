package fusefs

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/async"
	"dfs/internal/namespace"
)

// accessLogLines is how many lines a reader of the access log may lag before it loses the oldest.
const accessLogLines = 10_000

// accessLog delivers one line per request to every open handle of /.dfs/accesslog. Without readers
// it costs one atomic load per request.
type accessLog struct {
	count atomic.Int32 // of readers

	mu      sync.Mutex
	readers map[*accessReader]struct{} // guarded by mu
	closed  bool                       // guarded by mu
}

// accessReader is one open handle of /.dfs/accesslog.
type accessReader struct {
	noWrites
	log *accessLog

	mu    sync.Mutex
	lines []string      // guarded by mu; at most accessLogLines
	lost  int64         // guarded by mu: lines dropped since the last read
	rest  string        // guarded by mu: remainder of a line that did not fit into a read
	ended bool          // guarded by mu
	more  chan struct{} // capacity 1; signals new lines or the end
}

func newAccessLog() *accessLog { return &accessLog{readers: map[*accessReader]struct{}{}} }

func (l *accessLog) wanted() bool { return l.count.Load() > 0 }

func (l *accessLog) open() *accessReader {
	r := &accessReader{log: l, more: make(chan struct{}, 1)}
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.ended = l.closed; r.ended {
		return r
	}
	l.readers[r] = struct{}{}
	l.count.Add(1)
	return r
}

// add queues a line for every reader.
func (l *accessLog) add(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for r := range l.readers {
		r.add(line)
	}
}

// close gives every reader EOF, so that readers do not keep the mount busy.
func (l *accessLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for r := range l.readers {
		r.mu.Lock()
		r.ended = true
		r.mu.Unlock()
		r.wake()
	}
}

func (r *accessReader) add(line string) {
	r.mu.Lock()
	if len(r.lines) >= accessLogLines {
		r.lines = r.lines[1:]
		r.lost++
	}
	r.lines = append(r.lines, line)
	r.mu.Unlock()
	r.wake()
}

func (r *accessReader) wake() {
	async.Wake(r.more)
}

// ReadAt returns the next bytes of the log regardless of the offset, and waits if there are none. A
// reader that was too slow gets a line with the number of lines that it has lost.
func (r *accessReader) ReadAt(ctx context.Context, p []byte, _ int64) (int, error) {
	for {
		if n, ended := r.take(p); n > 0 || ended {
			return n, nil
		}
		select {
		case <-r.more:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

func (r *accessReader) ReadViews(ctx context.Context, p []byte, off int64) (int, [][]byte, func(), error) {
	n, err := r.ReadAt(ctx, p, off)
	return n, nil, func() {}, err
}

// take fills p with the queued lines, without waiting.
func (r *accessReader) take(p []byte) (n int, ended bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n < len(p) {
		if r.rest == "" && r.lost > 0 {
			r.rest = fmt.Sprintf("# %d lines lost: the reader is too slow\n", r.lost)
			r.lost = 0
		}
		if r.rest == "" && len(r.lines) > 0 {
			r.rest, r.lines = r.lines[0], r.lines[1:]
		}
		if r.rest == "" {
			break
		}
		m := copy(p[n:], r.rest)
		r.rest = r.rest[m:]
		n += m
	}
	return n, r.ended
}

func (r *accessReader) Close(context.Context) error {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	if _, ok := r.log.readers[r]; ok {
		delete(r.log.readers, r)
		r.log.count.Add(-1)
	}
	return nil
}

// accessLine formats the log line of a request: start time, caller, operation, result and latency.
func accessLine(begun time.Time, h *fuse.Header, what string, err error, took time.Duration) string {
	result := "ok"
	if err != nil {
		result = errno(err).Error()
	}
	return fmt.Sprintf("%s uid=%d gid=%d pid=%d %s: %s <%.6f>\n", begun.UTC().Format("2006-01-02T15:04:05.000000Z"),
		h.Uid, h.Gid, h.Pid, what, result, took.Seconds())
}

// describe formats a request like a system call, with inode numbers for files.
func describe(kind opKind, r fuse.Request) string {
	name, node := opNames[kind], uint64(r.Hdr().Node)
	switch r := r.(type) {
	case *fuse.LookupRequest:
		return fmt.Sprintf("%s (%d, %q)", name, node, r.Name)
	case *fuse.SetattrRequest:
		return fmt.Sprintf("%s (%d, %v)", name, node, r.Valid)
	case *fuse.MkdirRequest:
		return fmt.Sprintf("%s (%d, %q, %#o)", name, node, r.Name, namespace.PermBits(r.Mode))
	case *fuse.MknodRequest:
		return fmt.Sprintf("%s (%d, %q, %#o, %d)", name, node, r.Name, namespace.StatMode(r.Mode), r.Rdev)
	case *fuse.SymlinkRequest:
		return fmt.Sprintf("%s (%d, %q, %q)", name, node, r.NewName, r.Target)
	case *fuse.LinkRequest:
		return fmt.Sprintf("%s (%d, %d, %q)", name, uint64(r.OldNode), node, r.NewName)
	case *fuse.RemoveRequest:
		return fmt.Sprintf("%s (%d, %q)", name, node, r.Name)
	case *fuse.RenameRequest:
		return fmt.Sprintf("%s (%d, %q, %d, %q)", name, node, r.OldName, uint64(r.NewDir), r.NewName)
	case *wire.Rename2Request:
		return fmt.Sprintf("%s (%d, %q, %d, %q, %#x)", name, node, r.OldName, uint64(r.NewDir), r.NewName, r.Flags)
	case *wire.LseekRequest:
		return fmt.Sprintf("%s (%d, %d, %d)", name, node, r.Offset, r.Whence)
	case *fuse.OpenRequest:
		return fmt.Sprintf("%s (%d, %#x)", name, node, uint32(r.Flags&^wire.OpenKillPriv))
	case *fuse.CreateRequest:
		return fmt.Sprintf("%s (%d, %q, %#x, %#o)", name, node, r.Name, uint32(r.Flags), namespace.PermBits(r.Mode))
	case *fuse.ReadRequest:
		return fmt.Sprintf("%s (%d, %d, %d)", name, node, r.Size, r.Offset)
	case *fuse.WriteRequest:
		return fmt.Sprintf("%s (%d, %d, %d)", name, node, len(r.Data), r.Offset)
	case *fuse.FAllocateRequest:
		return fmt.Sprintf("%s (%d, %#x, %d, %d)", name, node, uint32(r.Mode), r.Offset, r.Length)
	case *fuse.GetxattrRequest:
		return fmt.Sprintf("%s (%d, %q)", name, node, r.Name)
	case *fuse.SetxattrRequest:
		return fmt.Sprintf("%s (%d, %q, %d bytes)", name, node, r.Name, len(r.Xattr))
	case *fuse.RemovexattrRequest:
		return fmt.Sprintf("%s (%d, %q)", name, node, r.Name)
	}
	if l := lockIn(r); l != nil {
		return fmt.Sprintf("%s (%d, {Flock:%v Owner:%d PID:%d Exclusive:%v First:%d Last:%d})", name, node,
			l.Kind == client.WholeFile, l.Owner, l.PID, l.Mode == client.ExclusiveLock, l.First, l.Last)
	}
	return fmt.Sprintf("%s (%d)", name, node)
}
