package client

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/client/masters"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// intents are changes made behind that the client has left with the master, which makes them should
// the client not tell them (docs/adr/0044-intents.md). nameTable.mu guards them.
type intents struct {
	left    uint64           // changes up to here are with the master, or known to it, or void
	sent    uint64           // changes up to here may be with the master
	leaving chan struct{}    // closed when more may have been left; nil: nobody is at it
	refuses *masters.Session // of a master that takes none: it is an older one
}

// leave returns when a change, and those before it, outlive this client: the master has them, if
// only as intents.
func (t *nameTable) leave(ctx context.Context, seq uint64) error {
	for {
		s := t.c.masters.Session()
		t.mu.Lock()
		if max(t.landed, t.intents.left) >= seq {
			t.mu.Unlock()
			return nil
		}
		if leaving := t.intents.leaving; leaving != nil {
			t.mu.Unlock()
			select {
			case <-leaving:
				continue
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		req, upTo := t.intentsLocked(s, seq)
		if req == nil {
			t.mu.Unlock()
			return t.await(ctx, seq)
		}
		leaving := make(chan struct{})
		t.intents.leaving = leaving
		t.mu.Unlock()

		err := t.sendIntents(ctx, s, req, upTo)
		t.mu.Lock()
		t.intents.leaving = nil
		close(leaving)
		t.mu.Unlock()
		if err != nil {
			return t.await(ctx, seq)
		}
	}
}

// leaveWhole returns whether the master has a change, those before it, and what a file is to hold
// that they make, before it has returned.
func (t *nameTable) leaveWhole(ctx context.Context, seq uint64, content *dfsv1.FileContent) bool {
	s := t.c.masters.Session()
	t.mu.Lock()
	req, upTo := t.intentsLocked(s, seq)
	t.mu.Unlock()
	if req == nil {
		return false
	}
	req.Contents = []*dfsv1.FileContent{content}
	return t.sendIntents(ctx, s, req, upTo) == nil
}

// sendIntents has the master keep intents, with changes up to a number.
func (t *nameTable) sendIntents(ctx context.Context, s *masters.Session, req *dfsv1.ChangeNamesRequest, upTo uint64) error {
	req.Header = &dfsv1.MutationHeader{Session: s.ID}
	err := t.c.masters.AtOnce().Once(ctx, func(ctx context.Context, m dfsv1.MasterClient) error {
		_, err := m.ChangeNames(ctx, req)
		return err
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		t.intents.left = max(t.intents.left, upTo)
	} else if errors.Is(err, dfserr.ErrInvalid) {
		t.intents.refuses = s
	}
	return err
}

// intentsLocked returns what the master is to keep: all changes that it neither knows nor has, as
// far as they go into one message, and the number of the last. nil: it takes none in this session,
// or would not have the change seq after that.
func (t *nameTable) intentsLocked(s *masters.Session, seq uint64) (req *dfsv1.ChangeNamesRequest, upTo uint64) {
	if s == nil || t.intents.refuses == s {
		return nil, 0
	}
	req = &dfsv1.ChangeNamesRequest{Intents: true}
	bytes := 0
	for _, ch := range slices.Concat(t.flying, t.queue) {
		if ch.seq <= t.intents.left || ch.void {
			upTo = max(upTo, ch.seq)
			continue
		}
		if bytes += proto.Size(ch.msg); len(req.GetChanges()) == namesBatch || len(req.GetRights())+len(ch.rights) > namesBatch || bytes > namesBytes {
			break
		}
		t.carryLocked(req, ch)
		upTo = ch.seq
	}
	if max(upTo, t.landed, t.intents.left) < seq {
		return nil, 0
	}
	t.intents.sent = max(t.intents.sent, upTo)
	return req, upTo
}

// carryLocked adds a change to a message, with the rights that it needs.
func (t *nameTable) carryLocked(req *dfsv1.ChangeNamesRequest, ch *nameChange) {
	req.Changes = append(req.Changes, proto.CloneOf(ch.msg)) // permits are put into each message
	t.nameRightsLocked(req, ch.rights)
}

// nameRightsLocked adds rights to a message, and those that make the directories that the master
// does not know yet.
func (t *nameTable) nameRightsLocked(req *dfsv1.ChangeNamesRequest, rights []*namesRight) {
	for _, r := range rights {
		if slices.ContainsFunc(req.GetRights(), func(b *dfsv1.BehindRight) bool { return b.GetInode() == uint64(r.dir) }) {
			continue
		}
		untold := t.onItsWayLocked(r.made)
		req.Rights = append(req.Rights, &dfsv1.BehindRight{Inode: uint64(r.dir), Number: r.number, Untold: untold})
		if untold {
			t.nameRightsLocked(req, r.made.rights)
		}
	}
}
