package pending

import (
	"cmp"
	"context"
	"time"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
)

// noteLostRenameLocked remembers a lost change if it is a rename.
func (q *changeQueue) noteLostRenameLocked(ch *change) {
	if r := cmp.Or(ch.msg.GetRename(), ch.msg.GetCommit().GetRename()); r != nil {
		old := metacache.Name{Dir: dfs.InodeID(r.GetOldParent().GetInode()), Name: string(r.GetOldName())}
		q.lostRenames.PutWithin(changesMax, old, time.Now())
	}
}

// RenameLost reports whether a write-back rename from a name has been lost since some time. It
// first waits for the outcome of the pending changes.
func (l *Log) RenameLost(ctx context.Context, old metacache.Name, since time.Time) (bool, error) {
	if err := l.Await(ctx, masters.Committed); err != nil {
		return false, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.queue.lostRenames.Peek(old).Before(since), nil
}
