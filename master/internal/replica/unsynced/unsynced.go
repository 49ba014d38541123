// Package unsynced follows the files whose recorded writes may not be on stable storage yet
// (docs/design/power-failures.md). It has their chunks synced in rounds, and clears their marks.
// After a power failure it finds out what is left of them, and accepts the loss.
//
// # Invariants
//
//   - A chunk loses its mark only after its primary has said that every replica has synced all that
//     the record requires.
//   - A loss is accepted without an administrator only in a marked chunk, and only if every server
//     that had the writes has lost power since the file was marked, and has the same disks. A chunk
//     with synced bytes needs only two such servers, if the others stay away and are not refused.
//   - While a file is being recovered, none of its chunks gets a lease.
//
// # Locks
//
// A recovery holds the lock of one chunk at a time. Tracker.mu is a leaf, and Raft's goroutine
// takes it.
//
// # Goroutines
//
// Start runs three loops. A call that waits for a file's recovery starts that through Env.Go.
package unsynced

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/fsm"
	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicaenv"
	dfsv1 "dfs/proto/dfs/v1"
)

// Files is what a Tracker needs of the service that knows sessions and their caches.
type Files interface {
	// Cut commits a command that deletes chunks of a file, and fences them.
	Cut(ctx context.Context, cmd *dfsv1.Command) error
	// HasWriters reports whether a session has a file open for writing.
	HasWriters(id dfs.InodeID) bool
}

// Tracker follows the marked files during one term. It is safe for concurrent use.
type Tracker struct {
	*replicaenv.Env
	configs  *chunkconfigs.Coordinator
	repairer *repairer.Repairer
	files    Files

	wake chan struct{} // holds at most one token: rewritten is not empty

	accepted atomic.Int64 // the losses in the current lossLogInterval

	mu sync.Mutex
	// marks is a copy of the state's, because a scan would have to pass all the removed ones.
	marks map[dfs.InodeID]fsm.Mark // guarded by mu
	// doubtedUpTo is the start of the term, or the latest return from a power failure. A file that
	// was marked later has lost nothing to one.
	doubtedUpTo dfs.Index                 // guarded by mu
	doubtedAt   time.Time                 // guarded by mu: when that was
	rewritten   []dfs.InodeID             // guarded by mu: the files that are synced before the next round
	recoveries  map[dfs.InodeID]*recovery // guarded by mu: those in progress
}

// New returns the Tracker of a term. The caller must call Connect, and pass each change to Changed.
func New(e *replicaenv.Env, co *chunkconfigs.Coordinator, r *repairer.Repairer) (*Tracker, error) {
	v, err := e.Meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	t := &Tracker{
		Env: e, configs: co, repairer: r, wake: make(chan struct{}, 1),
		marks: map[dfs.InodeID]fsm.Mark{}, doubtedUpTo: v.Index(), doubtedAt: time.Now(), recoveries: map[dfs.InodeID]*recovery{},
	}
	return t, v.UnsyncedFiles(func(m fsm.Mark) { t.marks[m.Inode] = m })
}

// Connect gives the Tracker the service that is built on it, before any other call.
func (t *Tracker) Connect(f Files) { t.files = f }

// Start starts the loops.
func (t *Tracker) Start() {
	t.Go(t.syncLoop)
	t.Go(t.rewrittenLoop)
	t.Go(t.recoveryLoop)
}

// Changed follows a command. It must be called before any view shows the effects.
func (t *Tracker) Changed(c fsm.Change) {
	if len(c.Marks) == 0 && !c.PowerFailed {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.PowerFailed {
		t.doubtedUpTo, t.doubtedAt = c.Index, time.Now()
	}
	for _, m := range c.Marks {
		if m.UnsyncedFile == nil {
			delete(t.marks, m.Inode)
		} else {
			t.marks[m.Inode] = m
		}
	}
}

// Closed reports that a writer has recorded a file's length. If the file has replaced its former
// contents, its sync starts at once, as on ext4.
func (t *Tracker) Closed(id dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.marks[id]; m.GetRewritten() && len(m.GetChunks()) > 0 {
		t.rewritten = append(t.rewritten, id)
		async.Wake(t.wake)
	}
}

// MarkOf returns a file's mark, which may be newer than any view.
func (t *Tracker) MarkOf(id dfs.InodeID) fsm.Mark {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.marks[id]
}

// Doubts reports whether a power failure may have taken recorded writes of a file. Its length must
// not be revealed before Await then.
func (t *Tracker) Doubts(id dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.marks[id]
	return len(m.GetChunks()) > 0 && m.GetSince() <= uint64(t.doubtedUpTo)
}

// marked returns the files that have a mark, in ascending order.
func (t *Tracker) marked() []dfs.InodeID {
	t.mu.Lock()
	ids := slices.Collect(maps.Keys(t.marks))
	t.mu.Unlock()
	slices.Sort(ids)
	return ids
}

// EndAppends must precede a reply that lets a session write or sync a file. Only the appender knows
// which earlier chunks it must sync with a later one, so after any other session a loss no longer
// cuts off later chunks. Session 0 is never the appender.
func (t *Tracker) EndAppends(ctx context.Context, id dfs.InodeID, session dfs.SessionID) error {
	m := t.MarkOf(id)
	appended := func(c *dfsv1.UnsyncedChunk) bool { return c.GetAppended() > 0 }
	if session != 0 && m.GetAppender() == uint64(session) || !slices.ContainsFunc(m.GetChunks(), appended) {
		return nil
	}
	return t.commit(ctx, &dfsv1.SyncedCommand_File{Inode: uint64(id), EndsAppends: true})
}

func (t *Tracker) commit(ctx context.Context, files ...*dfsv1.SyncedCommand_File) error {
	_, err := t.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Synced{Synced: &dfsv1.SyncedCommand{Files: files}}})
	return err
}
