package master

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	"dfs/master/rights"
	dfsv1 "dfs/proto/dfs/v1"
)

// Write-behind (docs/adr/0022-write-behind.md). A session that alone has a file open may have the
// right to return from writes before the replicas have them. Then nobody else may be told where the
// file's chunks are, how long it is, or anything else that such a write changes, before the right
// has ended:
//   - its holder has given it back, with nothing under way; or
//   - its holder is silent, cannot trust its cache any more, and the file is fenced, so that what
//     it has sent or will send takes no effect (fenceBehind).
//
// That a right was granted is in the state (Inode.BehindBy, BehindAt), committed before the holder
// is told. So the reign after this one knows of it too: a holder tells, in the first message of a
// stream, the rights under which it has writes under way (resume), and who does not come is silent.

// writeBackMinFree is the space that every chunkserver must have before writes may be behind: an error
// for want of space comes from the write itself then.
const writeBackMinFree = 256 * dfs.MiB

// recallWrite returns when nobody but the caller writes a file behind, and nobody gets the right to
// for a while. Who answers anything about a file that such writes change calls it first. n is the
// inode as of a moment at which the caller was not yet waiting for anything.
func (l *leader) recallWrite(ctx context.Context, id dfs.InodeID, n *namespace.Inode) error {
	_, err := l.awaitWriteRecall(ctx, id, n)
	return err
}

// awaitWriteRecall is endBehind, and tells whether there was somebody to wait for: then the file may
// have got chunks since n was read.
func (l *leader) awaitWriteRecall(ctx context.Context, id dfs.InodeID, n *namespace.Inode) (waited bool, err error) {
	r := l.beginWriteRecall(ctx, id, n)
	if r == nil {
		return false, nil
	}
	return true, l.awaitDelegationEnd(ctx, r)
}

// awaitDelegationEnd returns when a right is over that is ending. A holder that is silent for too long is
// given up.
func (l *leader) awaitDelegationEnd(ctx context.Context, r *rights.Right) error {
	return awaitOver(ctx, r.Over(), func(now time.Time) time.Duration {
		again, silent := l.rights.Press(r, now)
		if silent {
			l.background(func(ctx context.Context) { l.revokeDelegation(ctx, r) })
		}
		return again
	})
}

// recallAllWrites is endBehind for who is about to take away all chunks of a file: the right to write
// it behind goes with them, so it ends before that also when it is the caller's own.
func (l *leader) recallAllWrites(ctx context.Context, id dfs.InodeID, n *namespace.Inode) error {
	if err := l.recallWrite(ctx, id, n); err != nil {
		return err
	}
	return l.recallWrite(context.WithValue(ctx, depsKey{}, nil), id, n)
}

// beginWriteRecall is endBehind without the wait: it returns the right that is about to end, nil when
// there is none.
func (l *leader) beginWriteRecall(ctx context.Context, id dfs.InodeID, n *namespace.Inode) *rights.Right {
	d := depsOf(ctx)
	var r *rights.Right
	if d == nil {
		r = l.rights.Stop(id)
	} else {
		r = l.rights.Ask(id, d.session, time.Now())
	}
	if r != nil || n == nil || n.BehindBy == 0 || n.BehindBy == d.caller() || l.rights.HeardOf(n.BehindBy) {
		return r
	}
	return l.rights.Inherit(rights.ID{Inode: id, Number: n.BehindAt}, n.BehindBy)
}

// revokeDelegation makes worthless what a silent holder has not finished and ends its right, however
// long that takes.
func (l *leader) revokeDelegation(ctx context.Context, r *rights.Right) {
	l.log.Warn("a client that makes changes behind is silent: what it has not finished takes no effect", "inode", uint64(r.Inode), "session", uint64(r.Holder))
	p := rpc.Backoff{First: 10 * time.Millisecond, Last: 500 * time.Millisecond}
	for {
		err := l.fenceDelegation(ctx, r)
		if err == nil {
			l.rights.Fenced(r, time.Now())
			return
		}
		l.log.Debug("the writes of a silent client are not fenced yet", "inode", uint64(r.Inode), "error", err)
		if p.Wait(ctx) != nil {
			return
		}
	}
}

func (l *leader) fenceDelegation(ctx context.Context, delegation *rights.Right) error {
	n, err := l.inode(delegation.Inode)
	if err != nil && !errors.Is(err, dfserr.ErrStaleInode) {
		return err
	}
	if n.IsDir() { // the state machine looks at the right
		open, err := l.commitIntents(ctx, delegation.Holder)
		if err != nil {
			return err
		}
		defer open()
		list := delegationsToProto([]rights.ID{delegation.ID})
		_, err = l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndNames{EndNames: &dfsv1.EndNamesCommand{Rights: list}}})
		return err
	}
	if _, err := l.fenceFile(ctx, delegation.Inode); err != nil {
		return err
	}
	_, err = l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndBehind{EndBehind: &dfsv1.EndBehindCommand{Inode: uint64(delegation.Inode), Number: uint64(delegation.Number)}}})
	return err
}

// writeGrant is a right that a call is about to grant.
type writeGrant struct {
	l          *leader
	id         dfs.InodeID
	session    dfs.SessionID
	delegation *rights.Right // nil: none, or one that there was already
	number     dfs.Index     // of that
}

// beginWriteGrant begins to grant a session the right to write a file behind that it has open alone, if
// it asked for that: stream is the number of its keep-alive stream. end follows.
func (l *leader) beginWriteGrant(id dfs.InodeID, session dfs.SessionID, stream uint64) writeGrant {
	g := writeGrant{l: l, id: id, session: session}
	if stream == 0 || session == 0 || l.sessions.soleWriter(id) != session || !l.replicas.Roomy(writeBackMinFree) {
		return g
	}
	g.delegation, g.number = l.rights.Offer(id, session, time.Now())
	// After that: who opens the file from here on finds the right.
	if g.delegation != nil && (!l.sessions.onlyOpener(session, id) || !l.rights.OnStream(session, stream, time.Now())) {
		l.rights.Granted(g.delegation, 0, time.Now())
		g.delegation = nil
	}
	return g
}

// asked reports whether a command is to grant the right.
func (g *writeGrant) asked() bool { return g.delegation != nil }

// end returns the number of the right, 0 when there is none. ok is false when the call has failed.
func (g *writeGrant) end(ok bool) dfs.Index {
	number := dfs.Index(0)
	if ok && (g.delegation != nil || g.number != 0) {
		// What the state does not tell, the next reign would not know.
		if n, err := g.l.inode(g.id); err == nil && n.BehindBy == g.session {
			number = n.BehindAt
		}
	}
	if g.delegation == nil && number != g.number {
		if ok { // its holder has emptied the file: it gets another once this one is over
			g.l.rights.EndUntold(rights.ID{Inode: g.id, Number: g.number}, g.session)
		}
		return 0
	}
	if g.delegation == nil {
		return number
	}
	r := g.delegation
	g.delegation = nil
	if !g.l.rights.Granted(r, number, time.Now()) {
		return 0
	}
	return number
}

// resume begins a keep-alive stream of a session that caches. dirty are the rights under which it
// has changes under way, refused those of them that do not stand any more.
func (l *leader) resume(ctx context.Context, id dfs.SessionID, stream uint64, dirty []*dfsv1.BehindRight) (wake <-chan struct{}, refused []*dfsv1.BehindRight, err error) {
	if len(dirty) > rights.MaxRights {
		return nil, nil, dfserr.Errorf(dfserr.ErrTooBig, "session %d names %d files that it writes behind, the limit is %d", id, len(dirty), rights.MaxRights)
	}
	if len(dirty) > 0 {
		// What the state says of them must be what a leader says.
		if _, err := l.node.ReadBarrier(ctx); err != nil {
			return nil, nil, err
		}
	}
	valid, gone, err := l.validDelegations(id, delegationIDs(dirty))
	if err != nil {
		return nil, nil, err
	}
	wake, others, err := l.rights.Attach(id, stream, valid, time.Now())
	if err != nil {
		return nil, nil, err
	}
	// One may have been taken out of the state after that was read, and before the table knew that
	// its holder is back.
	valid = slices.DeleteFunc(valid, func(r rights.ID) bool { return slices.Contains(others, r) })
	_, late, err := l.validDelegations(id, valid)
	if err != nil {
		return nil, nil, err
	}
	l.rights.Returned(id, late, time.Now())
	return wake, delegationsToProto(slices.Concat(gone, others, late)), nil
}

// validDelegations tells the rights that the state tells of, and a session has, from the others.
func (l *leader) validDelegations(id dfs.SessionID, list []rights.ID) (valid, gone []rights.ID, err error) {
	for _, r := range list {
		n, err := l.inode(r.Inode)
		switch {
		case err != nil && !errors.Is(err, dfserr.ErrStaleInode):
			return nil, nil, err
		case err == nil && n.BehindBy == id && n.BehindAt == r.Number:
			valid = append(valid, r)
		default:
			gone = append(gone, r)
		}
	}
	return valid, gone, nil
}

func delegationIDs(list []*dfsv1.BehindRight) []rights.ID {
	ids := make([]rights.ID, len(list))
	for i, r := range list {
		ids[i] = rights.ID{Inode: dfs.InodeID(r.GetInode()), Number: dfs.Index(r.GetNumber())}
	}
	return ids
}

func delegationsToProto(ids []rights.ID) []*dfsv1.BehindRight {
	list := make([]*dfsv1.BehindRight, len(ids))
	for i, r := range ids {
		list[i] = &dfsv1.BehindRight{Inode: uint64(r.Inode), Number: uint64(r.Number)}
	}
	return list
}

// handleClosed takes back a handle, and with a session's last one for writing its right to write
// behind.
func (l *leader) handleClosed(session dfs.SessionID, id dfs.InodeID, write bool, name uint64) {
	l.sessions.closeNamed(session, id, write, name)
	for write {
		// A session that opens the file again meanwhile, and is told of the right, keeps it.
		told := l.rights.Told(id, session)
		if told == 0 || l.sessions.writes(session, id) || l.rights.Closed(id, session, told, time.Now()) {
			return
		}
	}
}
