package meta

import (
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/term"
)

// openedToWrite runs after a session's write handle has been counted. It recalls other sessions'
// leases before the reply is sent, and makes the session the sole writer if there is no other. made
// means that this call created the file, after the WriterMark since.
func (s *Service) openedToWrite(ctx context.Context, session dfs.SessionID, id dfs.InodeID, made bool, since uint64) error {
	s.Coherence.Recall(id, session, time.Now())
	term.DepsOf(ctx).AddInode(id)
	claim := s.sessions.ClaimSole(session, id)
	if claim == nil {
		return nil
	}
	if made && !s.sessions.OtherWriterSince(id, session, since) {
		s.sessions.ProveSole(id, claim, true) // it may have a chunk, but no other session knows of it
		return nil
	}
	n, err := s.Inode(id)
	s.sessions.ProveSole(id, claim, err == nil && !n.TailOpen)
	return err
}

// letWrite records a session as a writer of a file, and recalls the cache leases that its writes
// would outdate. A handler calls it after it has looked up the file's chunks and before it returns
// them for writing, because the session can then write even without a handle. The tail is not
// finalized until the call ends (BeginUse).
func (s *Service) letWrite(ctx context.Context, session dfs.SessionID, id dfs.InodeID) {
	keep := session
	if !s.sessions.RecordWriter(id, session) {
		keep = 0 // it is not the sole writer, so its own lease is recalled too
	}
	s.Coherence.Recall(id, keep, time.Now())
	term.DepsOf(ctx).AddInode(id)
}
