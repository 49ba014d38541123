package meta

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/intents"
	dfsv1 "dfs/proto/dfs/v1"
)

// A leader may have intents that no leader has checked, because it logged them as a follower. It
// must not just propose them. The state machine counts a refused change as done, and would skip the
// client's own request, so the client would never learn of the loss. The leader therefore commits
// only the changes that it would accept as intents now, and leaves the rest to the client.

// replayBytes bounds the intents that share a command.
const replayBytes = 512 * dfs.KiB

// nextChanges returns a request that commits the first of a session's requests, which are ordered
// by number, and how many of them it replaces. The request may be empty.
func (s *Service) nextChanges(ctx context.Context, list []intents.Intent) (r *dfsv1.ChangeNamesRequest, used int, err error) {
	r = &dfsv1.ChangeNamesRequest{Intents: true}
	if first := list[0]; !first.Witnessed { // a single master of release 0.8.0 or earlier has checked it
		if err := proto.Unmarshal(first.Data, r); err != nil {
			return nil, 0, dfserr.Errorf(dfserr.ErrCorrupt, "intents of session %d: %v", first.Session, err)
		}
		return r, 1, nil
	}
	v, err := s.View()
	if err != nil {
		return nil, 0, err
	}
	defer v.Close()
	session, err := v.Session(list[0].Session)
	if err != nil || session == nil {
		return nil, len(list), err
	}
	p := replay{view: v, session: list[0].Session, number: session.GetTold(), request: r}
	for bytes := 0; used < len(list) && list[used].Witnessed; used++ {
		w, err := s.authorizeIntent(ctx, list[used])
		if err != nil {
			return nil, 0, err
		}
		if bytes += len(list[used].Data); used > 0 && (bytes > replayBytes || !p.fits(w)) {
			break
		}
		if err := p.add(w); err != nil {
			return nil, 0, err
		}
	}
	return r, used, nil
}

// authorizeIntent decodes a witnessed intent, and authorizes it for its sender. It returns nil if
// the sender may make none of the changes.
func (s *Service) authorizeIntent(ctx context.Context, in intents.Intent) (*dfsv1.WitnessRequest, error) {
	w, err := decodeIntent(in)
	if err != nil {
		return nil, err
	}
	var peer *auth.Peer // also in place of the one whose call has caused this commit
	if w.GetSender() != "" {
		peer, err = auth.PeerNamed(w.GetSender())
	}
	if err == nil {
		err = s.authz.Authorize(rpc.WithCaller(ctx, peer), changeNamesOf(w.GetRequest()))
	}
	if err != nil {
		s.Log.Warn("ignoring intents that their sender may not commit", "session", uint64(in.Session), "error", err)
		return nil, nil
	}
	return w.GetRequest(), nil
}

// replay joins witnessed intents to one request.
type replay struct {
	view    *fsm.View
	session dfs.SessionID
	number  uint64 // of the last change that is committed or in request
	request *dfsv1.ChangeNamesRequest
	made    []uint64 // the inodes that request creates
}

// fits reports whether the request has space for an intent.
func (p *replay) fits(w *dfsv1.WitnessRequest) bool {
	return max(len(p.request.GetChanges())+len(w.GetChanges()), len(p.request.GetRights())+len(w.GetRights())) <= fsm.MaxNameChanges
}

// add appends the new changes of an intent, up to the first that would be refused. It appends none
// if their predecessor is missing.
func (p *replay) add(w *dfsv1.WitnessRequest) error {
	if w.GetAfter() > p.number {
		return nil
	}
	for _, b := range w.GetRights() {
		if !slices.ContainsFunc(p.request.GetRights(), func(known *dfsv1.BehindRight) bool { return proto.Equal(known, b) }) {
			p.request.Rights = append(p.request.Rights, b)
		}
	}
	for _, c := range w.GetChanges() {
		if c.GetNumber() <= p.number {
			continue
		}
		if ok, err := p.delegated(c, w.GetRights()); !ok {
			return err
		}
		p.request.Changes, p.number = append(p.request.Changes, c), c.GetNumber()
		if c.GetCreate() != nil {
			p.made = append(p.made, c.GetInode())
		}
	}
	return nil
}

// delegated reports whether the session holds the delegations that a change needs. The intent's
// other delegations do not matter: the session may have returned them after committing a part.
func (p *replay) delegated(c *dfsv1.NameChange, delegations []*dfsv1.BehindRight) (bool, error) {
	dirs := claim.Dirs(c)
	if r := c.GetRemove(); r.GetWhat() == dfsv1.RemoveRequest_DIRECTORY {
		d, ok, err := p.view.Dentry(dfs.InodeID(r.GetParent().GetInode()), r.GetName())
		if err != nil {
			return false, err
		}
		if ok && d.Type == namespace.TypeDir && !p.removes(r) {
			dirs = append(dirs, uint64(d.Inode))
		}
	}
	for _, dir := range dirs {
		valid := slices.Contains(p.made, dir)
		for _, b := range delegations {
			if b.GetInode() == dir && !valid {
				var err error
				if valid, err = holds(p.view, p.session, b); err != nil {
					return false, err
				}
			}
		}
		if !valid {
			return false, nil
		}
	}
	return true, nil
}

// removes reports whether an earlier change of the request removes the same name.
func (p *replay) removes(r *dfsv1.RemoveRequest) bool {
	return slices.ContainsFunc(p.request.GetChanges(), func(c *dfsv1.NameChange) bool {
		return c.GetRemove().GetParent().GetInode() == r.GetParent().GetInode() && slices.Equal(c.GetRemove().GetName(), r.GetName())
	})
}
