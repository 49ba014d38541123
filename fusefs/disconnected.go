package fusefs

import (
	"context"
	"sync/atomic"
	"syscall"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	"dfs/internal/statefile"
)

// Some programs query a mount point without needing the cluster: umount(8) begins with stat(2), and
// df(1) calls statfs(2) on every mount. While no master answers, the mount serves these from memory
// so that they do not hang. All other requests wait for a master, or for the first connection to
// the cluster.

// lastKnown holds the root's attributes and usage, as last sent to the kernel.
type lastKnown struct {
	root  atomic.Pointer[Attr]
	usage atomic.Pointer[usage]

	savedRoot statefile.Record // root in the state file, for a successor that reaches no master
	realRoot  bool             // root has come from there, and is no placeholder
}

// setRoot records the root's attributes. A death in between leaves a mix of two real versions.
func (k *lastKnown) setRoot(a Attr) {
	k.root.Store(&a)
	for i, v := range [...]uint64{
		uint64(a.UID), uint64(a.GID), uint64(a.Nlink), uint64(a.Length), uint64(a.AtimeNS), uint64(a.MtimeNS), uint64(a.CtimeNS), uint64(a.BtimeNS),
		uint64(a.Inode), uint64(a.Mode), // last, because it marks the record as filled
	} {
		k.savedRoot.Set(i, v)
	}
}

// inheritRoot replaces the root's placeholder with what an earlier process has recorded. Programs
// that already use the mount would otherwise copy the placeholder's mode, as chmod g+r does.
func (k *lastKnown) inheritRoot() {
	r := k.savedRoot
	if k.realRoot = r.Get(9) != 0; k.realRoot {
		k.root.Store(&Attr{
			UID: uint32(r.Get(0)), GID: uint32(r.Get(1)), Nlink: uint32(r.Get(2)), Length: int64(r.Get(3)),
			AtimeNS: int64(r.Get(4)), MtimeNS: int64(r.Get(5)), CtimeNS: int64(r.Get(6)), BtimeNS: int64(r.Get(7)),
			Inode: dfs.InodeID(r.Get(8)), Mode: uint32(r.Get(9)),
		})
	}
}

// setPlaceholders sets the values for a mount that has not reached its cluster: no capacity, and a
// root that is open to all users, because the master will check permissions. On an idmapped mount
// the master does not, so the root is closed.
func (k *lastKnown) setPlaceholders(mapped bool) {
	now, mode := time.Now().UnixNano(), uint32(0o777)
	if mapped {
		mode = 0o700
	}
	k.root.Store(&Attr{Inode: 1, Mode: syscall.S_IFDIR | mode, Nlink: 2, AtimeNS: now, MtimeNS: now, CtimeNS: now})
	k.usage.Store(&usage{})
}

// refreshLastKnown fetches these values, in case the masters become unavailable before the first
// query.
func (s *Server) refreshLastKnown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if a, err := s.backend.GetAttr(ctx, s.root); err == nil {
		s.lastKnown.setRoot(a)
	}
	if u, err := s.usageAt(ctx, client.Caller{}, s.root); err == nil {
		s.lastKnown.usage.Store(&u)
	}
}

const refreshTimeout = time.Second

// awayPoll is how often orLastKnown checks whether the masters are unavailable. It always waits at
// least this long for a fresh value.
const awayPoll = 100 * time.Millisecond

// orLastKnown returns the result of ask, or the last known value if no master answers.
func (s *Server) orLastKnown[T any](ctx context.Context, last *atomic.Pointer[T], ask func(context.Context) (T, error)) (T, error) {
	type answer struct {
		v   T
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	got := make(chan answer, 1)
	s.wg.Go(func() {
		v, err := ask(ctx)
		got <- answer{v, err}
	})
	tick := time.NewTicker(awayPoll)
	defer tick.Stop()
	for {
		select {
		case a := <-got:
			return a.v, a.err
		case <-tick.C:
			if s.backend.Away() {
				return *last.Load(), nil
			}
		}
	}
}

// refusal is the error that programs get while the cluster rejects the mount.
type refusal struct {
	given chan struct{} // closed once why is set
	why   error
}

// refuse fails the requests that wait for the cluster, and later ones, with an error. If why is
// nil, later requests wait again. It must not be called concurrently.
func (s *Server) refuse(why error) {
	r := s.refusal.Load()
	select {
	case <-r.given:
		r = &refusal{given: make(chan struct{})}
		defer s.refusal.Store(r)
	default:
	}
	if why != nil {
		r.why = why
		close(r.given)
	}
}

// forgetWhenBegun is forgetNode, which needs the backend. Only the inodes of an earlier process can
// be forgotten before there is one.
func (s *Server) forgetWhenBegun(node fuse.NodeID, n uint64) {
	if !s.hasBegun() {
		s.mu.Lock()
		early := !s.hasBegun()
		if early {
			s.forgotten = append(s.forgotten, fuse.BatchForgetItem{NodeID: node, N: n})
		}
		if s.mu.Unlock(); early {
			return
		}
	}
	s.forgetNode(node, n)
}

func (s *Server) hasBegun() bool {
	select {
	case <-s.begun:
		return true
	default:
		return false
	}
}

// awaitBegin returns true once the mount has a backend. If it returns false, it has answered the
// request.
func (s *Server) awaitBegin(ctx context.Context, r fuse.Request) bool {
	if s.hasBegun() { // even if ctx has ended: a killed process's FLUSH releases its locks
		return true
	}
	if s.answerDisconnected(r) {
		return false
	}
	refusal := s.refusal.Load()
	refused := refusal.given
	if _, ok := r.(*fuse.ReleaseRequest); ok {
		refused = nil // No program waits for it, and an inherited handle would keep its locks.
	}
	var err error = wire.Interrupted
	select {
	case <-s.begun:
		return true
	case <-refused:
		err = errno(refusal.why)
	case <-ctx.Done():
	case <-s.attrs.Done():
	}
	if r, ok := r.(*fuse.FlushRequest); ok && !s.flushWhenBegun(r) {
		return true
	}
	s.sendError(r, err)
	return false
}

// earlyFlush is a FLUSH that has failed before begin.
type earlyFlush struct {
	*fuse.FlushRequest
	killed bool // its process was being killed
}

// flushWhenBegun leaves it to begin to release the locks of a FLUSH. It returns false if the mount
// has begun already.
func (s *Server) flushWhenBegun(r *fuse.FlushRequest) bool {
	early := earlyFlush{r, s.processes.Dying(r.Pid)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasBegun() {
		return false
	}
	s.unflushed = append(s.unflushed, early)
	return true
}

// answerDisconnected answers a request about the root without a backend, and reports whether it
// could.
func (s *Server) answerDisconnected(r fuse.Request) bool {
	if r.Hdr().Node != fuse.RootID {
		return false
	}
	switch r := r.(type) {
	case *fuse.UnrecognizedRequest: // as with a backend
		s.sendError(r, wire.NotImplemented)
	case *fuse.OpenRequest: // df(1) opens a mount point before it calls statfs
		s.openDir(r)
	case *fuse.ReleaseRequest:
		_ = s.release(context.Background(), r) // cannot fail for a directory
	case *fuse.GetattrRequest:
		if s.opts.idmapped && s.lastKnown.realRoot { // only the kernel checks permissions, so it needs current attributes
			return false
		}
		a := *s.lastKnown.root.Load()
		s.sendStat(r, &a, 0)
	case *fuse.StatfsRequest:
		s.sendStatfs(r, s.lastKnown.usage.Load())
	case *wire.SyncFSRequest:
		if s.lastKnown.realRoot { // an earlier worker may have written
			return false
		}
		s.sendBytes(r, nil)
	case *fuse.GetxattrRequest:
		if (r.Name == flushName || r.Name == lossesName) && !s.lastKnown.realRoot { // there is nothing to flush
			return s.sendXattr(&r.Header, r.Size, nil) == nil
		}
		if s.opts.acl && permission.IsACLName(r.Name) && !s.lastKnown.realRoot { // the placeholder has none
			s.sendError(r, errno(dfserr.ErrNoAttr))
			return true
		}
		ok, err := s.statusXattr(r)
		if err != nil {
			s.sendError(r, errno(err))
		}
		return ok
	default:
		return false
	}
	return true
}
