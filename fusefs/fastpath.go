package fusefs

import (
	"context"
	"time"

	"bazil.org/fuse"

	"dfs/fusefs/internal/kcache"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	"dfs/internal/statefile"
)

// maxFastWrite is the largest write that a reader handles itself. Other requests wait meanwhile.
const maxFastWrite = 16 * dfs.KiB

// fastPath answers a request from memory in the reader's goroutine: a LOOKUP, a GETATTR, a GETXATTR
// for a missing attribute, or a small WRITE that need not wait. A path walk consists of several
// such requests, and handing each to its own interruptible goroutine costs more than the reply.
// fastPath never blocks. It returns false for requests that need the slow path, which all of these
// do while the access log is open.
func (s *Server) fastPath(ctx context.Context, r fuse.Request) bool {
	if i, ok := r.(*wire.IoctlRequest); ok && (!aboutFlags(i) || dfs.InodeID(i.Node) >= virtualDir) { // Python checks whether each file that it opens is a terminal
		s.sendError(r, wire.NoIoctl)
		return true
	}
	if !s.hasBegun() || s.access.wanted() || dfs.InodeID(r.Hdr().Node) >= virtualDir || r.Hdr().ID&wire.Resent != 0 {
		return false
	}
	begun, kind, header := time.Now(), opGetattr, *r.Hdr()
	var err error
	switch r := r.(type) {
	case *fuse.LookupRequest:
		if r.Node == fuse.RootID && r.Name == virtualName {
			return false
		}
		a, absent, ok := s.backend.LookupKnown(r.Uid, s.inodeOf(r.Node), []byte(r.Name))
		if !ok || s.moved.Elsewhere(r, a.raw()) || s.dentries.Elsewhere(r, a.raw()) || s.pages.MayLackLinks(a.raw()) {
			return false
		}
		kind = opLookup
		if absent {
			s.moved.Absent(r)
			err = dfserr.ErrNotExist
			s.sendError(r, errno(err))
		} else {
			s.sendFound(r, &a)
		}
	case *fuse.GetattrRequest:
		inode := s.inodeOf(r.Node)
		id, reads := handleOf(r)
		a, ok := s.backend.Known(inode)
		if !ok || reads && s.backend.MayHaveLostWrites(inode) {
			return false
		}
		if a.regular() {
			if answer := s.answerTo(r, &a, false); !s.pages.Fresh(&answer) {
				return false
			}
		}
		if reads {
			s.sendBeforeRead(&r.Header, id, &a)
		} else {
			s.sendStat(r, &a, s.validity(&a, false))
		}
	case *fuse.GetxattrRequest:
		kind, err = opGetxattr, dfserr.ErrNoAttr
		if !s.opts.acl && permission.IsACLName(r.Name) {
			err = dfserr.ErrUnsupported
		} else if !s.backend.NoXattr(s.inodeOf(r.Node), r.Name) {
			return false
		}
		s.sendError(r, errno(err))
	case *fuse.WriteRequest:
		return s.fastWrite(ctx, r, begun)
	default:
		return false
	}
	s.stats.count(kind, &header, time.Since(begun), err)
	return true
}

// fastWrite is fastPath for a WRITE. Its steps are those of writeAndDrop.
func (s *Server) fastWrite(ctx context.Context, r *fuse.WriteRequest, begun time.Time) bool {
	h, err := s.file(r.Handle)
	if err != nil || len(r.Data) > maxFastWrite || r.Flags&writeKillPriv != 0 || !s.rulesFor(h, r).writeBack || !s.noteWriter(h, r, false) {
		return false
	}
	endOverlay := s.pages.BeginOverlay(h.inode, r.Offset, r.Data)
	if s.mappedWrites.Load() > 0 {
		endOverlay()
		return false
	}
	w := s.describeWrite(h, r, r.Offset)
	s.pages.Writing(w)
	started := s.saved.requests.Add(uint64(r.ID))
	taken, outcome := h.file.WriteNow(r.Data, r.Offset)
	if !taken {
		endOverlay()
		s.saved.requests.Remove(started)
		return false
	}
	if rest := s.restOfWrite(r, w, outcome); rest != nil {
		s.finishWrite(ctx, r, begun, started, func(ctx context.Context) error {
			defer endOverlay()
			return rest(ctx)
		})
		return true
	}
	endOverlay()
	s.wrote(r)
	s.saved.requests.Remove(started)
	s.stats.count(opWrite, &r.Header, time.Since(begun), nil)
	return true
}

// restOfWrite returns what the reply to a cached write must wait for, or nil. outcome is the result
// of File.WriteNow.
func (s *Server) restOfWrite(r *fuse.WriteRequest, w kcache.Write, outcome func(context.Context) error) func(context.Context) error {
	if outcome == nil {
		return s.stored(r, w)
	}
	return func(ctx context.Context) error {
		if err := outcome(ctx); err != nil {
			return err
		}
		if rest := s.stored(r, w); rest != nil {
			return rest(ctx)
		}
		return nil
	}
}

// finishWrite replies to a write in flight once its outcome is known.
func (s *Server) finishWrite(ctx context.Context, r *fuse.WriteRequest, begun time.Time, started statefile.Record, outcome func(context.Context) error) {
	ctx, done := s.requestContext(ctx, r)
	s.gate.unfinished.Add(1)
	s.work(func() {
		defer s.gate.unfinished.Add(-1)
		defer s.saved.requests.Remove(started)
		defer done()
		err := outcome(ctx)
		if err == nil {
			s.wrote(r)
		} else {
			s.discardWritten(ctx, r)
			s.sendError(r, errno(err))
		}
		s.stats.count(opWrite, &r.Header, time.Since(begun), err)
	})
}
