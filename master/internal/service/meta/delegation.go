package meta

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Write delegations (docs/design/delegations.md). A session that is the only one to have a file
// open may get a delegation (BehindRight), which lets it return from writes before the replicas
// have them. The leader must not give another session the file's chunks, its length, or anything
// else that such writes change, until the delegation has ended in one of two ways:
//   - The holder returns it, with no writes in flight.
//   - The holder is unresponsive and can no longer trust its cache. The leader fences the file, so
//     that nothing the holder has sent or will send takes effect (revokeDelegation).
//
// The grant is committed to the inode (DelegatedTo, DelegationIndex) before the holder learns of
// it, so the next leader knows of it too. In the first message of a keep-alive stream, a holder
// lists the delegations under which it has writes in flight (Resume). A holder that does not
// reconnect counts as unresponsive.

// writeBackMinFree is the free space that every chunkserver of a file's class must have for
// write-back. With less, writes are synchronous, so that the write call itself reports a lack of
// space.
const writeBackMinFree = 256 * dfs.MiB

// wideWriteBackMinFree is writeBackMinFree for a wide window, which lets a file have three times as
// much in flight.
const wideWriteBackMinFree = 3 * writeBackMinFree

// recallWrite waits until no other session holds a write delegation on the file, and suspends new
// grants for a while. A handler must call it before it returns anything that write-back changes,
// such as the file's length or chunks. n is the inode as read before the caller began to wait for
// anything.
func (s *Service) recallWrite(ctx context.Context, id dfs.InodeID, n *namespace.Inode) error {
	_, err := s.awaitWriteRecall(ctx, id, n)
	return err
}

// awaitWriteRecall is recallWrite, and also reports whether it had to wait. If so, the file may
// have gained chunks since n was read.
func (s *Service) awaitWriteRecall(ctx context.Context, id dfs.InodeID, n *namespace.Inode) (waited bool, err error) {
	r := s.beginWriteRecall(ctx, id, n)
	if r == nil {
		return false, nil
	}
	return true, s.awaitDelegationEnd(ctx, r)
}

// awaitDelegationEnd waits until a recalled delegation has ended. It revokes the delegation if the
// holder is unresponsive for too long.
func (s *Service) awaitDelegationEnd(ctx context.Context, r *coherence.Delegation) error {
	return awaitOver(ctx, r.Done(), func(now time.Time) time.Duration {
		again, silent := s.Coherence.CheckHolder(r, now)
		if silent {
			s.Go(func(ctx context.Context) { s.revokeDelegation(ctx, r) })
		}
		return again
	})
}

// awaitReturn is awaitDelegationEnd for a caller that must lose no change. If the holder is
// unresponsive, it keeps its delegation, and the error is ErrInUse.
func (s *Service) awaitReturn(ctx context.Context, r *coherence.Delegation) error {
	for {
		over, err := async.WaitFor(ctx, r.Done(), coherence.ConfirmTimeout)
		if s.Coherence.Unanswered(r, time.Now()) {
			break
		}
		if over || err != nil {
			return err
		}
	}
	v, err := s.View()
	if err != nil {
		return err
	}
	defer v.Close()
	holder, _ := v.Session(r.Holder) // only for its name
	return dfserr.Errorf(dfserr.ErrInUse, "the client %q does not answer, and may have changes that it has not sent: "+
		"reconnect it, or give them up by trying again in %v, when its session has ended", holder.GetClient(), s.sessionTTL)
}

// recallAllWrites is recallWrite for a caller that is about to drop all chunks of a file. The
// delegation disappears with them, so it is recalled first even if the caller's session holds it.
func (s *Service) recallAllWrites(ctx context.Context, id dfs.InodeID, n *namespace.Inode) error {
	if err := s.recallWrite(ctx, id, n); err != nil {
		return err
	}
	return s.recallWrite(term.WithDeps(ctx, nil), id, n)
}

// beginWriteRecall is recallWrite without the wait. It returns the delegation that is being
// recalled, or nil.
func (s *Service) beginWriteRecall(ctx context.Context, id dfs.InodeID, n *namespace.Inode) *coherence.Delegation {
	d := term.DepsOf(ctx)
	var r *coherence.Delegation
	if d == nil {
		r = s.Coherence.RecallDelegation(id)
	} else {
		r = s.Coherence.RecallForRequest(id, d.Session, time.Now())
	}
	if r != nil || n == nil || n.DelegatedTo == 0 || n.DelegatedTo == d.Caller() || s.Coherence.HasSession(n.DelegatedTo) {
		return r
	}
	return s.Coherence.Inherit(coherence.ID{Inode: id, Number: n.DelegationIndex}, n.DelegatedTo)
}

// revokeDelegation fences an unresponsive holder's unfinished changes and ends its delegation. It
// retries until it succeeds or ctx ends.
func (s *Service) revokeDelegation(ctx context.Context, r *coherence.Delegation) {
	s.Log.Warn("client with a delegation is not responding; revoking it and discarding its unfinished changes",
		"inode", uint64(r.Inode), "session", uint64(r.Holder))
	p := rpc.Backoff{First: 10 * time.Millisecond, Last: 500 * time.Millisecond}
	for {
		err := s.fenceDelegation(ctx, r)
		if err == nil {
			s.Coherence.Fenced(r, time.Now())
			return
		}
		s.Log.Debug("cannot fence the writes of an unresponsive client yet", "inode", uint64(r.Inode), "error", err)
		if p.Wait(ctx) != nil {
			return
		}
	}
}

func (s *Service) fenceDelegation(ctx context.Context, delegation *coherence.Delegation) error {
	n, err := s.Inode(delegation.Inode)
	if err != nil && !errors.Is(err, dfserr.ErrStaleInode) {
		return err
	}
	if n.IsDir() { // no fencing is needed: the state machine checks the delegation
		open, err := s.commitIntents(ctx, delegation.Holder)
		if err != nil {
			return err
		}
		defer open()
		list := delegationsToProto([]coherence.ID{delegation.ID})
		_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndNames{EndNames: &dfsv1.EndNamesCommand{Rights: list}}})
		return err
	}
	if _, err := s.fenceFile(ctx, delegation.Inode); err != nil {
		return err
	}
	_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndBehind{EndBehind: &dfsv1.EndBehindCommand{
		Inode:  uint64(delegation.Inode),
		Number: uint64(delegation.Number),
	}}})
	return err
}

// writeGrant is a write delegation that a call is about to grant.
type writeGrant struct {
	svc        *Service
	id         dfs.InodeID
	session    dfs.SessionID
	delegation *coherence.Delegation // the new delegation; nil if there is none, or the session has one already
	number     dfs.Index             // of the one that it has already
}

// beginWriteGrant starts to grant a write delegation to a session that has asked for one and is the
// only one to have the file open. stream is the number of its keep-alive stream, or 0 if it has not
// asked. c is the chunk that it is about to write, if that exists. The caller must call end on the
// result.
func (s *Service) beginWriteGrant(id dfs.InodeID, c *dfsv1.ChunkConfig, session dfs.SessionID, stream uint64) writeGrant {
	g := writeGrant{svc: s, id: id, session: session}
	if stream == 0 || session == 0 || s.sessions.SoleWriter(id) != session || !s.hasFreeSpace(id, c, writeBackMinFree) {
		return g
	}
	g.delegation, g.number = s.Coherence.BeginGrant(id, session, time.Now())
	// Check after the offer: a session that opens the file from now on finds the delegation.
	if g.delegation != nil && (!s.sessions.OnlyOpener(session, id) || !s.Coherence.OnStream(session, stream, time.Now())) {
		s.Coherence.FinishGrant(g.delegation, 0, time.Now())
		g.delegation = nil
	}
	return g
}

// asked reports whether the caller must commit the grant with a command.
func (g *writeGrant) asked() bool { return g.delegation != nil }

// end completes the grant and returns the delegation's number, or 0. ok is false if the call
// failed.
func (g *writeGrant) end(ok bool) dfs.Index {
	number := dfs.Index(0)
	if ok && (g.delegation != nil || g.number != 0) {
		// Grant only what is in the state, or the next leader would not know of it.
		if n, err := g.svc.Inode(g.id); err == nil && n.DelegatedTo == g.session {
			number = n.DelegationIndex
		}
	}
	if g.delegation == nil && number != g.number {
		if ok { // the holder has emptied the file; it gets a new delegation once this one has ended
			g.svc.Coherence.RecallStale(coherence.ID{Inode: g.id, Number: g.number}, g.session)
		}
		return 0
	}
	if g.delegation == nil {
		return number
	}
	r := g.delegation
	g.delegation = nil
	if !g.svc.Coherence.FinishGrant(r, number, time.Now()) {
		return 0
	}
	return number
}

// Resume starts the keep-alive stream of a caching session. dirty lists the delegations under which
// it has changes in flight, and refused those of them that are no longer valid.
func (s *Service) Resume(
	ctx context.Context, id dfs.SessionID, stream uint64, dirty []*dfsv1.BehindRight,
) (wake <-chan struct{}, refused []*dfsv1.BehindRight, err error) {
	if len(dirty) > coherence.MaxSessionDelegations {
		return nil, nil, dfserr.Errorf(dfserr.ErrTooBig, "session %d reports write-back on %d files, the limit is %d",
			id, len(dirty), coherence.MaxSessionDelegations)
	}
	if len(dirty) > 0 {
		// Confirm the leadership, so that the state is current.
		if _, err := s.ReadBarrier(ctx); err != nil {
			return nil, nil, err
		}
	}
	valid, gone, err := s.validDelegations(id, delegationIDs(dirty))
	if err != nil {
		return nil, nil, err
	}
	wake, others, err := s.Coherence.Attach(id, stream, valid, time.Now())
	if err != nil {
		return nil, nil, err
	}
	// Check again: a delegation may have left the state after the first check, but before the table
	// knew that its holder is back.
	valid = slices.DeleteFunc(valid, func(r coherence.ID) bool { return slices.Contains(others, r) })
	_, late, err := s.validDelegations(id, valid)
	if err != nil {
		return nil, nil, err
	}
	s.Coherence.Returned(id, late, time.Now())
	return wake, delegationsToProto(slices.Concat(gone, others, late)), nil
}

// existing returns the delegations whose inodes exist.
func (s *Service) existing(list []*dfsv1.BehindRight) []*dfsv1.BehindRight {
	return slices.DeleteFunc(slices.Clone(list), func(b *dfsv1.BehindRight) bool {
		_, err := s.Inode(dfs.InodeID(b.GetInode()))
		return err != nil
	})
}

// validDelegations splits list into the delegations that the state records for a session, and the
// rest.
func (s *Service) validDelegations(id dfs.SessionID, list []coherence.ID) (valid, gone []coherence.ID, err error) {
	for _, r := range list {
		n, err := s.Inode(r.Inode)
		switch {
		case err != nil && !errors.Is(err, dfserr.ErrStaleInode):
			return nil, nil, err
		case err == nil && n.DelegatedTo == id && n.DelegationIndex == r.Number:
			valid = append(valid, r)
		default:
			gone = append(gone, r)
		}
	}
	return valid, gone, nil
}

func delegationIDs(list []*dfsv1.BehindRight) []coherence.ID {
	ids := make([]coherence.ID, len(list))
	for i, r := range list {
		ids[i] = coherence.ID{Inode: dfs.InodeID(r.GetInode()), Number: dfs.Index(r.GetNumber())}
	}
	return ids
}

func delegationsToProto(ids []coherence.ID) []*dfsv1.BehindRight {
	list := make([]*dfsv1.BehindRight, len(ids))
	for i, r := range ids {
		list[i] = &dfsv1.BehindRight{Inode: uint64(r.Inode), Number: uint64(r.Number)}
	}
	return list
}

// handleClosed releases a handle. Closing a session's last write handle also ends its write
// delegation.
func (s *Service) handleClosed(session dfs.SessionID, id dfs.InodeID, write bool, name uint64) {
	s.sessions.CloseHandle(session, id, write, name)
	for write {
		// The session keeps the delegation if it reopens the file meanwhile and is granted it
		// again.
		grants := s.Coherence.GrantCount(id, session)
		if grants == 0 || s.sessions.Writes(session, id) || s.Coherence.Closed(id, session, grants, time.Now()) {
			return
		}
	}
}

// RecallWritesBelow recalls the write delegations in a tree, and suspends new grants for a while.
// It returns ErrInUse if a holder does not answer.
func (s *Service) RecallWritesBelow(ctx context.Context, top dfs.InodeID) error {
	return eachFile(ctx, s.sessions.Written(), func(ctx context.Context, id dfs.InodeID) error {
		v, err := s.View()
		if err != nil {
			return err
		}
		below, err := v.IsBelow(id, top)
		if v.Close(); !below || err != nil {
			return err
		}
		if r := s.Coherence.RecallForRequest(id, 0, time.Now()); r != nil {
			return s.awaitReturn(ctx, r)
		}
		return nil
	})
}
