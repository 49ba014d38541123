package fusefs

import (
	"context"
	"sync"
	"syscall"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/proc"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/mountguard"
	"dfs/internal/statefile"
)

// This file keeps the mount's own tables in the state file (docs/format/mount-state.md). Package
// kcache and the client keep the others. The mount writes a record before it replies, so that its
// process may die at any moment.

// The values of the header record.
const (
	headerMinor = iota // of wire.Negotiated
	headerFlags
	headerDevice
	headerMountedAt // nanoseconds since the epoch
	headerPhase
	headerRestarts
	headerRecoveries
)

// The values of headerPhase.
const (
	phaseServing = iota
	phasePaused  // the last process has finished its changes, and saved its cursors
	phaseEnded   // it has begun to close the open files for good
)

// The values of a handle's record, whose key is the handle.
const (
	handleInode = iota
	handleFlags // of open(2), and the bits below
	handleFlocked
)

// The bits in the upper half of handleFlags, which release 0.5.0 ignores.
const (
	handleLossAdded = 1 << (32 + iota) // so that another crash does not bring a reported loss back
	handleKilled                       // see noteClose
	handleStream                       // see checkStream
)

// handleThread is the first of the bits of handleFlags that have the thread of the open.
const handleThread = 40

// The values of a lock owner's record, whose key is the handle.
const (
	ownerID = iota
	ownerInode
	ownerClosed // the owner has closed the file, and its locks are being released
)

// savedState is the mount's view of the state file. Without a guard, its tables are nil and ignore
// all changes.
type savedState struct {
	worker    *mountguard.Worker
	file      *statefile.File
	mountedAt time.Time
	resends   bool // the kernel can send unanswered requests again

	header   statefile.Record
	handles  *statefile.Table
	owners   *statefile.Table
	requests *statefile.Table // key: a request that has begun; value: the processes that it has outlived
	cursors  *statefile.Table // dirTable.save, valid in phasePaused

	inherited bool          // an earlier process has served the mount
	orderly   bool          // that process was paused when it ended
	since     time.Time     // it had ended by then
	inodes    []dfs.InodeID // that the kernel references; used once

	mu    sync.Mutex
	begun map[fuse.RequestID]statefile.Record // guarded by mu: the requests that earlier processes have left
}

// openSavedState returns the view of a worker's state file. w may be nil.
func openSavedState(w *mountguard.Worker) *savedState {
	v := &savedState{worker: w, mountedAt: time.Now(), since: time.Now(), begun: map[fuse.RequestID]statefile.Record{}}
	if w != nil {
		v.file = w.State
	}
	v.header = v.file.Table(statefile.Header).Single()
	v.handles = v.file.Table(statefile.MountHandles)
	v.owners = v.file.Table(statefile.LockOwners)
	v.requests = v.file.Table(statefile.Requests)
	v.cursors = v.file.Table(statefile.Cursors)
	for _, r := range v.requests.Records() {
		v.begun[fuse.RequestID(r.Key())] = r
	}
	return v
}

// newSavedState describes a new connection in the state file, and hands both to the guard.
func newSavedState(w *mountguard.Worker, c connection) *savedState {
	v := openSavedState(w)
	v.resends = c.Flags&wire.InitHasResend != 0
	v.header.Set(headerMinor, uint64(c.Minor))
	v.header.Set(headerFlags, uint64(c.Flags))
	v.header.Set(headerDevice, c.device)
	if namespace := proc.Namespace(); namespace != 0 {
		v.pidNamespace().Add(namespace)
	}
	v.header.Set(headerMountedAt, uint64(v.mountedAt.UnixNano()))
	if w != nil {
		w.Mounted(c.fd)
	}
	return v
}

// readOnly returns whether the kernel's mount is read-only, which the first worker has decided. It
// may have done so because of its login, which a successor does not know yet.
func (v *savedState) readOnly(wanted bool) bool {
	t := v.file.Table(statefile.ReadOnly)
	if wanted && !v.inherited {
		t.Add(1)
	}
	return wanted || len(t.Records()) > 0
}

// pidNamespace returns the table whose only key is the pid namespace of the first worker.
func (v *savedState) pidNamespace() *statefile.Table { return v.file.Table(statefile.PIDNamespace) }

// moved reports whether the mount was made in another pid namespace than this process's.
func (v *savedState) moved() bool {
	first := v.pidNamespace().Records()
	return len(first) > 0 && first[0].Key() != proc.Namespace()
}

// ending tells the guard not to replace this process.
func (v *savedState) ending() {
	if v.worker != nil {
		v.worker.Ending()
	}
}

// end records that no process can continue from the state file.
func (v *savedState) end() {
	v.ending()
	v.header.Set(headerPhase, phaseEnded)
}

// orphaned reports whether the guard has died.
func (v *savedState) orphaned() bool {
	if v.worker == nil {
		return false
	}
	select {
	case <-v.worker.Orphaned():
		return true
	default:
		return false
	}
}

// saveHandle is newHandle for a file that has just been opened.
func (s *Server) saveHandle(id fuse.HandleID, f File, a *Attr, flags uint32, opener client.Caller, thread uint32) *fileHandle {
	h := s.newHandle(f, a, flags)
	h.opener = opener.UID
	s.noteOpener(h, thread)
	if s.saved.file != nil {
		f.Save(uint64(id), opener)
		h.saved = s.saved.handles.Add(uint64(id), uint64(a.Inode), uint64(thread)<<handleThread|uint64(flags))
	}
	return h
}

// maxOutlived is how many processes may die while they work on one request. The request then fails,
// because it may be what kills them.
const maxOutlived = 3

// admit decides whether a request may run, and records that it has begun. The caller removes the
// record after the reply.
//
// The kernel resends all that a dead process has left unanswered. A change that this process had
// begun may have taken effect, so it fails instead of being made twice. Other requests run again.
func (s *Server) admit(ctx context.Context, r fuse.Request) (statefile.Record, error) {
	v, id := s.saved, r.Hdr().ID
	if id&wire.Resent == 0 {
		if changes(r) {
			return v.requests.Add(uint64(id)), nil
		}
		return statefile.Record{}, nil
	}
	id &^= wire.Resent
	s.closeFile(ctx, fuse.HandleID(id)) // the kernel has not heard of what the request may have opened
	v.mu.Lock()
	started, again := v.begun[id]
	delete(v.begun, id)
	v.mu.Unlock()
	if !again {
		started = v.requests.Add(uint64(id))
	}
	switch {
	case changes(r) && again:
		s.abandon(ctx, r)
		s.log.Error("a change was in progress when the previous worker died; it fails, but may have taken effect", "request", describe(kindOf(r), r))
		return started, dfserr.Errorf(dfserr.ErrBehindLost, "the mount's worker died during the request")
	case !changes(r) && !v.orderly && mayGiveUp(r):
		if started.Set(0, started.Get(0)+1); started.Get(0) >= maxOutlived {
			s.abandon(ctx, r)
			s.log.Warn("a request fails because several workers have died while they answered it", "request", describe(kindOf(r), r))
			return started, dfserr.Errorf(dfserr.ErrBehindLost, "%d workers died during the request", maxOutlived)
		}
	}
	return started, nil
}

// mayGiveUp reports whether a request fails once it has outlived maxOutlived processes. A RELEASE
// does not, because its handle would keep its locks for ever.
func mayGiveUp(r fuse.Request) bool {
	_, release := r.(*fuse.ReleaseRequest)
	return !release && !waitsIndefinitely(r)
}

// abandon does what a request must not leave undone although it fails without running.
func (s *Server) abandon(ctx context.Context, r fuse.Request) {
	switch r := r.(type) {
	case *fuse.WriteRequest:
		s.discardWritten(ctx, r)
		s.writeFailed(r, dfserr.ErrBehindLost)
	case *fuse.FlushRequest:
		if h, err := s.file(r.Handle); err == nil {
			s.noteClose(h, s.processes.Dying(r.Pid))
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.releaseAbandonedLocked(ctx, r)
	}
}

// changes reports whether a request must not be carried out twice. A page that the kernel writes
// back may be, because the kernel holds it unchanged until the reply.
func changes(r fuse.Request) bool {
	switch r := r.(type) {
	case *fuse.WriteRequest:
		return r.Flags&fuse.WriteCache == 0
	case *fuse.OpenRequest:
		return uint32(r.Flags)&syscall.O_TRUNC != 0
	case *wire.IoctlRequest:
		return len(r.In) > 0
	case *fuse.SetattrRequest, *fuse.MkdirRequest, *fuse.MknodRequest, *fuse.SymlinkRequest, *fuse.LinkRequest,
		*fuse.RemoveRequest, *fuse.RenameRequest, *wire.Rename2Request, *fuse.CreateRequest, *fuse.FAllocateRequest,
		*fuse.SetxattrRequest, *fuse.RemovexattrRequest:
		return true
	}
	return false
}

// waitsIndefinitely reports whether a request may wait for another program: for a lock, or for a
// line of the access log.
func waitsIndefinitely(r fuse.Request) bool {
	_, lock := r.(*fuse.LockWaitRequest)
	_, read := r.(*fuse.ReadRequest)
	return lock || read && dfs.InodeID(r.Hdr().Node) == virtualAccessLog
}
