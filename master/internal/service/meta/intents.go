package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/intents"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Intents (docs/design/intents.md). A session commits its write-back changes within
// milliseconds (dir_delegation.go). Before a file's close returns, the session logs them as
// intents, which needs no Raft commit. The leader commits the intents itself before the session
// ends or loses a directory delegation that they need. The state machine uses their numbers to
// apply each change only once. Every voter logs them (witness.go).

const (
	// intentsTimeout is the age at which the leader commits intents even though their session is
	// alive. A power loss drops younger ones.
	intentsTimeout = 500 * time.Millisecond
	// contentTimeout is the same for the file data that single masters of earlier releases stored
	// as intents. While the client lives, it keeps sending the data to the chunk itself.
	contentTimeout = time.Minute
	// commitsAtOnce is how many commands for intents may wait for Raft, so that they share syncs.
	commitsAtOnce = 64
)

// lastNumber returns the number of the last change, or ErrInvalid unless the numbers ascend.
func lastNumber(changes []*dfsv1.NameChange) (number uint64, _ error) {
	for _, c := range changes {
		if c.GetNumber() <= number {
			return 0, dfserr.Errorf(dfserr.ErrInvalid, "directory operation %d after %d", c.GetNumber(), number)
		}
		number = c.GetNumber()
	}
	return number, nil
}

// checkIntents returns an error unless a session may log intents under some delegations.
//
// It must run atomically with adding the intents, so that whatever ends the session or a delegation
// afterwards finds them. An intent added later would be rejected at commit, while the client, which
// may send the changes only after that, would believe them committed.
func (s *Service) checkIntents(session dfs.SessionID, delegations []*dfsv1.BehindRight) error {
	if !s.sessions.Alive(session) {
		return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", session)
	}
	for _, b := range delegations {
		n, err := s.Inode(dfs.InodeID(b.GetInode()))
		if b.GetUntold() && errors.Is(err, dfserr.ErrStaleInode) {
			if own, err := s.authz.ReservedInodes(session); err == nil && own(dfs.InodeID(b.GetInode())) {
				continue // it will exist by then, because the delegation on its parent is valid
			}
		}
		if err != nil || !isDelegated(&n, session, b) {
			return dfserr.Errorf(dfserr.ErrBehindLost, "directory %d", b.GetInode())
		}
	}
	return nil
}

// commitIntents commits the pending changes and file data of a session that is about to end or lose
// a delegation. The session can log no more intents until the caller calls reopen.
func (s *Service) commitIntents(ctx context.Context, session dfs.SessionID) (reopen func(), err error) {
	list, reopen := s.intents.Freeze(session)
	if err = s.commitChanges(ctx, list); err == nil { // now that the files exist
		err = s.commitContents(ctx, list)
	}
	if err != nil {
		reopen()
		return nil, err
	}
	return reopen, nil
}

// CommitAllIntents is commitIntents for all sessions, which can log more afterwards.
func (s *Service) CommitAllIntents(ctx context.Context) error {
	var g errgroup.Group
	g.SetLimit(commitsAtOnce)
	for _, session := range s.intents.Sessions() {
		g.Go(func() error {
			reopen, err := s.commitIntents(ctx, session)
			if err == nil {
				reopen()
			}
			return err
		})
	}
	return g.Wait()
}

// commitChanges commits the namespace changes among a session's intents.
func (s *Service) commitChanges(ctx context.Context, list []intents.Intent) error {
	requests := slices.DeleteFunc(slices.Clone(list), func(in intents.Intent) bool { return in.Inode != 0 })
	slices.SortStableFunc(requests, func(a, b intents.Intent) int { return cmp.Compare(a.Number, b.Number) })
	for len(requests) > 0 {
		r, used, err := s.nextChanges(ctx, requests)
		if err == nil && len(r.GetChanges()) > 0 {
			err = s.commitIntent(ctx, requests[0].Session, r)
		}
		if err != nil {
			return err
		}
		s.intents.DropRequests(requests[0].Session, requests[used-1].Number)
		requests = requests[used:]
	}
	return nil
}

// commitContents commits the file data among a session's intents.
func (s *Service) commitContents(ctx context.Context, list []intents.Intent) error {
	var g errgroup.Group
	g.SetLimit(commitsAtOnce)
	for _, in := range list {
		if in.Inode == 0 {
			continue
		}
		commit := s.commitContent
		if in.Witnessed {
			commit = s.commitWitnessedContent
		}
		g.Go(func() error {
			err := commit(ctx, in)
			if err == nil {
				s.intents.DropContent(in.Session, in.Inode)
			}
			return err
		})
	}
	return g.Wait()
}

// awaitsContent reports whether a file still waits for its first bytes.
func (s *Service) awaitsContent(id dfs.InodeID) (n namespace.Inode, ok bool, err error) {
	n, err = s.Inode(id)
	if errors.Is(err, dfserr.ErrStaleInode) {
		return n, false, nil
	}
	return n, n.Awaits && n.Length == 0, err
}

// commitContent gives a file the data of an intent, unless the data has arrived or the file has
// changed otherwise.
func (s *Service) commitContent(ctx context.Context, in intents.Intent) error {
	for {
		n, ok, err := s.awaitsContent(in.Inode)
		if err != nil || !ok || n.Chunks > 1 {
			return err
		}
		chunk := dfs.ChunkID(0)
		if n.Chunks > 0 {
			if chunk, _, err = s.fileChunk(in.Inode, 0); err != nil {
				return err
			}
			if length, err := s.replicas.Configs.Length(ctx, chunk, false); length > 0 || err != nil && !isGone(err) {
				return err // the bytes are there
			}
		}
		placed, err := s.replicas.Place(ctx, s.policyOf(in.Inode).GetClass(), n.Replication, 0, dfs.DefaultChunkSize)
		if err != nil {
			return err
		}
		d := &term.Deps{}
		err = s.ifEmpty(term.WithDeps(ctx, d), in.Inode, chunk, func(version dfs.Version) *dfsv1.Command {
			return &dfsv1.Command{Placement: placed, Op: &dfsv1.Command_Content{Content: &dfsv1.ContentCommand{
				Inode: uint64(in.Inode), Data: in.Data, Chunk: uint64(chunk), Version: uint64(version),
			}}}
		})
		s.EndTruncations(d, err != nil)
		if err != nil && !isGone(err) {
			return err
		}
	}
}

// commitIntent commits changes that a session has logged.
func (s *Service) commitIntent(ctx context.Context, session dfs.SessionID, r *dfsv1.ChangeNamesRequest) error {
	for _, c := range r.GetChanges() { // drop the parts that only a live session could use
		if c := c.GetCreate(); c != nil {
			c.Open, c.Handle, c.WantChunk = false, 0, false
		}
		if c := c.GetCommit(); c != nil {
			c.Closing = false
		}
		c.Placement, c.Behind = nil, false
	}
	r.Header = nil
	res, err := s.proposeChanges(ctx, &dfsv1.MutationHeader{Session: uint64(session)}, r)
	if res == nil || errors.Is(err, dfserr.ErrNamesHeld) { // the caller may retry later
		return err
	}
	s.audit.Intents(s.sessions.MemberOf(session), r, res)
	const lost = "write-back directory operations that a client had logged as intents failed and are lost"
	if refused := res.GetRefused(); err != nil {
		s.Log.Warn(lost, "session", uint64(session), "changes", len(r.GetChanges()), "error", err)
	} else if len(refused) > 0 { // the audit log lists each one
		kind, inode, name := nameOf(r.GetChanges()[refused[0].GetAt()])
		s.Log.Warn(lost, "session", uint64(session), "changes", len(refused),
			"first", kind, "inode", inode, "name", name, "error", refused[0].GetErrorText())
	}
	return nil
}

// nameOf describes a change for the log. It omits the file's content, because logs are less
// protected than files.
func nameOf(c *dfsv1.NameChange) (kind string, inode uint64, name string) {
	inode = c.GetInode()
	var b []byte
	switch r := claim.Change(c).(type) {
	case interface{ GetName() []byte }:
		b = r.GetName()
	case interface{ GetOldName() []byte }:
		b = r.GetOldName()
	case interface{ GetInode() uint64 }:
		inode = r.GetInode()
	case interface{ GetRef() *dfsv1.Ref }:
		inode = r.GetRef().GetInode()
	}
	m := c.ProtoReflect()
	if which := m.WhichOneof(m.Descriptor().Oneofs().Get(0)); which != nil {
		kind = string(which.Name())
	}
	return kind, inode, fmt.Sprintf("%q", b)
}

// intentsLoop commits the intents that sessions are slow to commit.
func (s *Service) intentsLoop(ctx context.Context) {
	tick := time.NewTicker(intentsTimeout / 2)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if len(s.intents.Older(time.Now().Add(-intentsTimeout))) == 0 {
			continue
		}
		if v, err := s.View(); err == nil { // a failure of the store is handled elsewhere
			DropDoneIntents(s.intents, v)
			v.Close()
		}
		var g errgroup.Group
		g.SetLimit(commitsAtOnce)
		for _, session := range s.intents.Older(time.Now().Add(-intentsTimeout)) {
			g.Go(func() error {
				if err := s.commitOverdue(ctx, session); err != nil && ctx.Err() == nil {
					s.Log.Warn("cannot commit a client's intents yet", "session", uint64(session), "error", err)
				}
				return nil
			})
		}
		_ = g.Wait() // its functions return no errors
	}
}

// commitOverdue commits all changes of a session, and the file data that has waited for too long.
func (s *Service) commitOverdue(ctx context.Context, session dfs.SessionID) error {
	list, reopen := s.intents.Freeze(session)
	defer reopen()
	if err := s.commitChanges(ctx, list); err != nil {
		return err
	}
	return s.commitContents(ctx, slices.DeleteFunc(list, func(in intents.Intent) bool {
		return time.Since(in.At) < intentsTimeout || !in.Witnessed && time.Since(in.At) < contentTimeout
	}))
}

// EndIntents commits the pending intents, because a master that is about to get a vote has not
// logged them. From now on the leader counts as one of several masters.
func (s *Service) EndIntents(ctx context.Context) error {
	s.MultiMaster.Store(true)
	return s.CommitAllIntents(ctx)
}
