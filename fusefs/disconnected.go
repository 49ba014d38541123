package fusefs

import (
	"context"
	"sync/atomic"
	"syscall"
	"time"

	"bazil.org/fuse"

	"dfs/internal/dfserr"
	"dfs/internal/namespace"
)

// Programs that want nothing of the cluster ask a mount point what it is: umount(8) begins with
// stat(2), df(1) with statfs(2) of whatever is mounted. While no master answers they are told from
// memory, and do not hang. All else waits: for the master, or for the cluster that a mount has not
// found yet.

// lastKnown is what the kernel was told last of the root's attributes and of the cluster's space.
type lastKnown struct {
	root   atomic.Pointer[Attr]
	totals atomic.Pointer[Totals]
}

// setPlaceholders is for a mount that has not found its cluster: no space, and a directory in which the
// kernel refuses nothing to anybody, because the master will decide; of a mapped mount it will not.
func (s *lastKnown) setPlaceholders(mapped bool) {
	now, mode := time.Now().UnixNano(), uint32(0o777)
	if mapped {
		mode = 0o700
	}
	s.root.Store(&Attr{Inode: 1, Mode: syscall.S_IFDIR | mode, Nlink: 2, AtimeNS: now, MtimeNS: now, CtimeNS: now})
	s.totals.Store(&Totals{})
}

// refreshLastKnown looks at both, in case that the masters go away before anybody asks.
func (s *Server) refreshLastKnown(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if a, err := s.backend.GetAttr(ctx, s.root); err == nil {
		s.lastKnown.root.Store(&a)
	}
	if t, err := s.backend.StatFS(ctx); err == nil {
		s.lastKnown.totals.Store(&t)
	}
}

const refreshTimeout = time.Second

// awayPoll is how often it is looked whether masters are away. For so long the truth is waited for
// in any case.
const awayPoll = 100 * time.Millisecond

// orLastKnown returns what ask does, or, while no master answers, what was seen last.
func orLastKnown[T any](ctx context.Context, s *Server, last *atomic.Pointer[T], ask func(context.Context) (T, error)) (T, error) {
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

// refusal is what programs get that use a mount whose cluster does not let it in.
type refusal struct {
	given chan struct{} // closed once why is set
	why   error
}

// refuse answers requests that wait for the cluster, and later ones, with an error. With nil later
// ones wait again. One goroutine calls it.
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

func (s *Server) hasBegun() bool {
	select {
	case <-s.begun:
		return true
	default:
		return false
	}
}

// awaitBegin returns true once there is a cluster to ask. false: the request has been answered.
func (s *Server) awaitBegin(ctx context.Context, r fuse.Request) bool {
	if s.hasBegun() { // also for the dying, whose locks end with their FLUSH
		return true
	}
	if s.answerDisconnected(r) {
		return false
	}
	refusal := s.refusal.Load()
	select {
	case <-s.begun:
		return true
	case <-refusal.given:
		r.RespondError(errno(refusal.why))
		return false
	case <-ctx.Done():
	case <-s.attrs.done:
	}
	r.RespondError(interrupted)
	return false
}

// answerDisconnected answers what is asked of a mount point that has not found its cluster, if it can.
func (s *Server) answerDisconnected(r fuse.Request) bool {
	if r.Hdr().Node != fuse.RootID {
		return false
	}
	switch r := r.(type) {
	case *fuse.UnrecognizedRequest: // as ever
		r.RespondError(notImplemented)
	case *fuse.OpenRequest: // df(1) opens what it is about to ask for its space
		s.openDir(r)
	case *fuse.ReleaseRequest:
		_ = s.release(context.Background(), r) // of a directory it has no error
	case *fuse.GetattrRequest:
		a := *s.lastKnown.root.Load()
		s.sendStat(r, &a, 0)
	case *fuse.StatfsRequest:
		respondStatfs(r, s.lastKnown.totals.Load())
	case *fuse.GetxattrRequest:
		if r.Name == flushName { // nothing was done
			return s.sendXattr(&r.Header, r.Size, nil) == nil
		}
		if s.acl && namespace.IsACLName(r.Name) {
			r.RespondError(errno(dfserr.ErrNoAttr))
			return true
		}
		ok, err := s.statusXattr(r)
		if err != nil {
			r.RespondError(errno(err))
		}
		return ok
	default:
		return false
	}
	return true
}
