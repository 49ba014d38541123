package master

import (
	"context"
	"time"

	"dfs/internal/dfs"
)

// openedToWrite runs after a session's write handle has been counted. It recalls other sessions'
// leases before the reply is sent, and makes the session the sole writer if there is no other. made
// means that this call created the file, after the WriterMark since.
func (l *leader) openedToWrite(ctx context.Context, session dfs.SessionID, id dfs.InodeID, made bool, since uint64) error {
	l.coherence.Recall(id, session, time.Now())
	depsOf(ctx).inode(id)
	claim := l.sessions.ClaimSole(session, id)
	if claim == nil {
		return nil
	}
	if made && !l.sessions.OtherWriterSince(id, session, since) {
		l.sessions.ProveSole(id, claim, true) // it may have a chunk, but no other session knows of it
		return nil
	}
	n, err := l.inode(id)
	l.sessions.ProveSole(id, claim, err == nil && !n.TailOpen)
	return err
}

// letWrite runs after a file's chunks have been looked up and before a session gets them for
// writing. Once the reply is sent the session can write, even without a handle. The tail is not
// finalized until the call ends (BeginUse).
func (l *leader) letWrite(ctx context.Context, session dfs.SessionID, id dfs.InodeID) {
	keep := session
	if !l.sessions.RecordWriter(id, session) {
		keep = 0 // it is not the sole writer, so its own lease is recalled too
	}
	l.coherence.Recall(id, keep, time.Now())
	depsOf(ctx).inode(id)
}
