package fusefs

import (
	"context"
	"maps"
	"sync"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/proc"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The client finds the unsynced writes that a power failure of the chunkservers has taken, and
// fails the calls that depend on them (docs/design/power-failures.md). The mount tells it which
// program writes, and keeps the kernel from answering such calls from its caches.

// confirm fails a request through a handle whose file has lost writes. Reads and writes need no
// such call, but the kernel can end a read by the file's length alone.
func (s *Server) confirm(ctx context.Context, id fuse.HandleID) error {
	if h, _ := s.file(id); h != nil {
		return h.file.Confirm(ctx)
	}
	return nil
}

// programCache remembers the programs of threads, because /proc costs as much as a small write.
type programCache struct {
	mu      sync.Mutex
	since   time.Time         // guarded by mu: when the oldest entry was added
	threads map[uint32]uint64 // guarded by mu
}

// programValid is how long a thread's id is taken to mean the same program. The kernel reuses an id
// only after all others.
const programValid = time.Second

func (c *programCache) get(thread uint32) (program uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	program, ok = c.threads[thread]
	return program, ok && time.Since(c.since) < programValid
}

func (c *programCache) put(thread uint32, program uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.since) >= programValid {
		c.since, c.threads = time.Now(), map[uint32]uint64{}
	}
	c.threads[thread] = program
}

// programOf returns the program of a thread. It may block.
func (s *Server) programOf(thread uint32) uint64 {
	if program, ok := s.programs.get(thread); ok {
		return program
	}
	program, forked := s.processes.Program(thread)
	if !forked { // A shell's fork opens a redirection, and is another program a moment later.
		s.programs.put(thread, program)
	}
	return program
}

// noteOpener tells the client who has opened a handle. Mapped pages and fallocate count as writes
// of that program. For a reader only the user matters, which spares a look into /proc.
func (s *Server) noteOpener(h *fileHandle, thread uint32) {
	if h.writes {
		h.setProgram(s.programOf(thread))
	} else if h.opener != 0 {
		h.setProgram(0)
	}
}

// noteWriter tells the client which program makes a WRITE. The kernel's own writes, for a mapping
// or a loop device, count for the program that the handle has. Without mayBlock, it returns false
// if it would have to read /proc for that.
func (s *Server) noteWriter(h *fileHandle, r *fuse.WriteRequest, mayBlock bool) bool {
	// The thread may have called exec, so the handle remembers it only for a moment.
	writer := uint64(time.Now().UnixNano()/int64(programValid))<<32 | uint64(r.Pid)
	if r.Flags&fuse.WriteCache != 0 || r.Pid == 0 || h.writer.Load() == writer {
		return true
	}
	program, ok := s.programs.get(r.Pid)
	if !ok && !mayBlock {
		return false
	}
	if !ok {
		program = s.programOf(r.Pid)
	}
	if program != proc.Kernel {
		h.setProgram(program)
	}
	h.writer.Store(writer)
	return true
}

// setProgram names the handle's writer.
func (h *fileHandle) setProgram(program uint64) {
	h.file.SetProgram(client.Program{ID: program, UID: h.opener})
}

// A database dies when its sync reports a loss, and then kills its other processes. One of those
// could open the file in between, and go on with older bytes. So opens wait for a moment after the
// report, and while the process that got it dumps its core.
const (
	reportPause  = time.Second
	maxCorePause = time.Minute
)

// reportedLosses has the files whose loss a sync has just reported.
type reportedLosses struct {
	mu    sync.Mutex
	files map[dfs.InodeID]reportedLoss // guarded by mu
}

type reportedLoss struct {
	thread uint32
	at     time.Time
}

// noteSync takes the result of a thread's sync.
func (l *reportedLosses) noteSync(inode dfs.InodeID, thread uint32, err error) {
	if err == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.files == nil {
		l.files = map[dfs.InodeID]reportedLoss{}
	}
	maps.DeleteFunc(l.files, func(_ dfs.InodeID, old reportedLoss) bool { return time.Since(old.at) > maxCorePause })
	l.files[inode] = reportedLoss{thread, time.Now()}
}

// admitOpen precedes the reply to an OPEN. A mapping may use the new handle without any request, so
// the mount looks for a loss now, and then fetches the file's attributes again. The open succeeds
// all the same, because a sync needs a descriptor to report the loss.
func (s *Server) admitOpen(ctx context.Context, f File, a *Attr) (err error) {
	if s.backend.MayHaveLostWrites(a.Inode) {
		_ = f.Confirm(ctx) // The handle's calls get the same result.
		s.attrs.Invalidate(a.Inode)
		if *a, err = s.backend.GetAttr(ctx, a.Inode); err != nil {
			return err
		}
	}
	return s.awaitReport(ctx, a.Inode, s.processes.DumpsCore)
}

// awaitReport holds the open of a file whose loss has just been reported.
func (s *Server) awaitReport(ctx context.Context, inode dfs.InodeID, dumpsCore func(thread uint32) bool) error {
	s.reported.mu.Lock()
	report, ok := s.reported.files[inode]
	s.reported.mu.Unlock()
	if !ok || time.Since(report.at) > maxCorePause {
		return nil
	}
	err := async.Sleep(ctx, reportPause-time.Since(report.at))
	for err == nil && time.Since(report.at) < maxCorePause && dumpsCore(report.thread) {
		err = async.Sleep(ctx, reportPause)
	}
	return err
}

// takeLostWrites returns an error if a power failure has taken writes of the caller of a flush. It
// does so once for each file, which then waits for TakeLostFiles to name it.
func (s *Server) takeLostWrites(ctx context.Context, uid uint32) (err error) {
	s.backend.TakeLostWrites(ctx, uid, func(inode dfs.InodeID, p client.Program) {
		s.losses.addForFlush(inode, p.UID)
		err = dfserr.Errorf(dfserr.ErrUnsyncedLost, "inode %d", inode)
	})
	return err
}
