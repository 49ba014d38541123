package meta

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/intents"
	"dfs/master/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Intents (docs/design/delegations.md). A session commits its write-back changes within
// milliseconds (dir_delegation.go). Before a file's close returns, the session logs them here as
// intents, which needs no Raft commit. The leader commits the intents itself before the session
// ends or loses a directory delegation that they need. The state machine uses their numbers to
// apply each change only once.

const (
	// IntentsFile is in the data directory.
	IntentsFile = "intents"
	// intentsTimeout is the age at which the leader commits intents even though their session is
	// alive. A power loss drops younger ones.
	intentsTimeout = 500 * time.Millisecond
	// contentTimeout is the same for file data, which only masters of earlier releases stored as
	// intents. While the client lives, it keeps sending the data to the chunk itself.
	contentTimeout = time.Minute
)

// LogIntents logs the changes that a session is about to commit, if they would be accepted now.
func (s *Service) LogIntents(_ context.Context, r *dfsv1.ChangeNamesRequest) (*dfsv1.ChangeNamesReply, error) {
	session := dfs.SessionID(r.GetHeader().GetSession())
	if err := checkChanges(r); err != nil {
		return nil, err
	}
	if err := s.CheckSpace(); err != nil {
		return nil, err
	}
	if len(r.GetContents()) > 0 {
		// Clients of earlier releases offer the data of files that need a chunk. The master cannot
		// guarantee that a chunkserver will have space for it. After this error the client waits
		// for the replicas; after ErrInvalid it would send no intents at all.
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "the master does not log intents with data for chunks")
	}
	number := uint64(0)
	for _, c := range r.GetChanges() {
		if c.GetNumber() <= number {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "directory operation %d after %d", c.GetNumber(), number)
		}
		number = c.GetNumber()
	}
	own := func(dfs.InodeID) bool { return false }
	if slices.ContainsFunc(r.GetRights(), (*dfsv1.BehindRight).GetUntold) {
		var err error
		if own, err = s.authz.ReservedInodes(session); err != nil {
			return nil, err
		}
	}
	// The check runs atomically with adding the intents, so that whatever ends the session or a
	// delegation afterwards finds them. An intent added later would be rejected at commit, while
	// the client, which may send the changes only after that, would believe them committed.
	check := func() error {
		if s.MultiMaster.Load() { // the client then waits for the commit
			return dfserr.Errorf(dfserr.ErrInvalid, "intents are not supported with several masters")
		}
		if !s.sessions.Alive(session) {
			return dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", session)
		}
		for _, b := range r.GetRights() {
			n, err := s.Inode(dfs.InodeID(b.GetInode()))
			if b.GetUntold() && errors.Is(err, dfserr.ErrStaleInode) && own(dfs.InodeID(b.GetInode())) {
				continue // it will exist by then, because the delegation on its parent is valid
			}
			if err != nil || n.DelegatedTo != session || uint64(n.DelegationIndex) != b.GetNumber() {
				return dfserr.Errorf(dfserr.ErrBehindLost, "directory %d", b.GetInode())
			}
		}
		return nil
	}
	var list []intents.Intent
	if number > 0 {
		b, err := proto.Marshal(r)
		if err != nil {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "intents: %v", err)
		}
		list = append(list, intents.Intent{Session: session, Number: number, Data: b})
	}
	if err := s.intents.Add(check, list...); err != nil {
		return nil, err
	}
	return &dfsv1.ChangeNamesReply{}, nil
}

// commitIntents commits the pending changes and file data of a session that is about to end or lose
// a delegation. The session can log no more intents until the caller calls reopen.
func (s *Service) commitIntents(ctx context.Context, session dfs.SessionID) (reopen func(), err error) {
	list, reopen := s.intents.Freeze(session)
	err = s.commitChanges(ctx, list)
	for _, in := range list { // now that the files exist
		if in.Inode == 0 || err != nil {
			continue
		}
		if err = s.commitContent(ctx, in); err == nil {
			s.intents.DropContent(session, in.Inode)
		}
	}
	if err != nil {
		reopen()
		return nil, err
	}
	return reopen, nil
}

// commitChanges commits the namespace changes among a session's intents.
func (s *Service) commitChanges(ctx context.Context, list []intents.Intent) error {
	for _, in := range list {
		if in.Inode != 0 {
			continue
		}
		if err := s.commitIntent(ctx, in); err != nil {
			return err
		}
		s.intents.DropRequests(in.Session, in.Number)
	}
	return nil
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

func (s *Service) commitIntent(ctx context.Context, in intents.Intent) error {
	r := &dfsv1.ChangeNamesRequest{}
	if err := proto.Unmarshal(in.Data, r); err != nil {
		return dfserr.Errorf(dfserr.ErrCorrupt, "intents of session %d: %v", in.Session, err)
	}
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
	res, err := s.proposeChanges(ctx, &dfsv1.MutationHeader{Session: uint64(in.Session)}, r)
	if res == nil || errors.Is(err, dfserr.ErrNamesHeld) { // the caller may retry later
		return err
	}
	s.audit.Intents(s.sessions.MemberOf(in.Session), r, res)
	const lost = "write-back directory operations that a client had logged as intents failed and are lost"
	if refused := res.GetRefused(); err != nil {
		s.Log.Warn(lost, "session", uint64(in.Session), "changes", len(r.GetChanges()), "error", err)
	} else if len(refused) > 0 { // the audit log lists each one
		kind, inode, name := nameOf(r.GetChanges()[refused[0].GetAt()])
		s.Log.Warn(lost, "session", uint64(in.Session), "changes", len(refused),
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

// intentsLoop commits the intents that sessions are slow to commit, and drops those whose data has
// arrived.
func (s *Service) intentsLoop(ctx context.Context) {
	tick := time.NewTicker(intentsTimeout / 2)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		for _, session := range s.intents.Older(time.Now().Add(-intentsTimeout)) {
			list, reopen := s.intents.Freeze(session)
			if err := s.commitChanges(ctx, list); err != nil && ctx.Err() == nil {
				s.Log.Warn("cannot commit a client's intents yet", "session", uint64(session), "error", err)
			}
			reopen()
			for _, in := range list {
				if in.Inode == 0 {
					continue
				}
				_, ok, err := s.awaitsContent(in.Inode)
				if ok && time.Since(in.At) > contentTimeout {
					ok, err = false, s.commitContent(ctx, in)
				}
				if err == nil && !ok {
					s.intents.DropContent(session, in.Inode)
				}
			}
		}
	}
}

// EndIntents stops accepting intents and commits the pending ones, because another leader would not
// have them.
func (s *Service) EndIntents(ctx context.Context) error {
	s.MultiMaster.Store(true)
	for _, session := range s.intents.Older(time.Now().Add(time.Hour)) {
		open, err := s.commitIntents(ctx, session)
		if err != nil {
			return err
		}
		open()
	}
	return nil
}
