package files

import (
	"context"
	"sync"
	"sync/atomic"

	"dfs/client/locks"
	"dfs/client/masters"
	"dfs/client/pending"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// inode is whatever is true of an open file, and not of one handle. It is the pending.User.
type inode struct {
	t         *Table
	id        dfs.InodeID
	chunkSize int64
	pending   *pending.File

	grow     chan struct{} // held while chunks are being located or added for writing
	inFlight   atomic.Int64  // mutations of chunks whose outcome is not known
	changing atomic.Int64  // changes of the bytes that have begun and not ended
	streams  atomic.Int64  // writers that hold bytes back
	abandoned  locks.Abandoned

	mu       sync.Mutex
	handles  map[*File]struct{}   // guarded by mu
	inline   bool                 // guarded by mu: as far as known, the content is in the inode
	known    int64                // guarded by mu: chunks the file is known to have had
	chunks   map[int64]*openChunk // guarded by mu: by index
	tail     int64                // guarded by mu: index of the chunk to append to, -1 when not known
	tailAt   boottime.Instant     // guarded by mu: when that was asked for
	tailMin  int64                // guarded by mu: least offset in it
	maxWritten    written              // guarded by mu: the highest byte written
	changes  uint64               // guarded by mu: grows with every write
	modified bool                 // guarded by mu: chunk data was written since the length was recorded
	whole    *wholeFile           // guarded by mu: nil: none, or it has landed
	recording  chan struct{}        // guarded by mu: closed when the master has been told of the length; nil: nobody is at it
	tailOpen     bool                 // guarded by mu: the file's tail, after the length was recorded last (tail.go)
	finalized  bool                 // guarded by mu: the tail was, with handles in use, and nothing has been written since
	rewrites bool                 // guarded by mu: something was written after that

	// What is to be synced (sync.go), besides chunks.
	predictor      syncPredictor  // guarded by mu
	synced     uint64     // guarded by mu: the lease under which all that others had written was synced last; 0: none
	made       bool       // guarded by mu: by this client, which has had it open ever since
	round      *syncRound // guarded by mu: the next one; nil: nobody waits for it
	flushRound uint64     // guarded by mu: in which it was noted as unflushed last
	syncing    bool       // guarded by mu: syncRounds runs
}

// written is how far a file has been written by this client.
type written struct {
	off     int64 // end of the highest write, in the file
	index   int64 // of the chunk that holds the byte before it
	chunk   dfs.ChunkID
	version dfs.Version
}

// Lost implements pending.User: every handle reports the error from now on.
func (in *inode) Lost(err error) {
	in.Changed()
	in.fail(err)
}

// Gone implements pending.User.
func (in *inode) Gone() { in.t.Locks.Forget(in.id) }

func (in *inode) ref() *dfsv1.Ref { return &dfsv1.Ref{Inode: uint64(in.id)} }

// awaitReplicated waits until everything has landed, or failed, that is on its way to the file.
func (in *inode) awaitReplicated(ctx context.Context) error {
	return in.t.Pending.Await(ctx, masters.Replicated, in.id)
}

// fail has every File that is open on the inode report an error from now on.
func (in *inode) fail(err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for f := range in.handles {
		if f.err == nil {
			f.err = err
		}
	}
}

// outdated says that what was read ahead is out of date.
func (in *inode) outdated() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.changes++
}

// Changed says that the bytes of the file change, other than by a write that Contents follows.
func (in *inode) Changed() {
	in.t.Contents.Drop(in.id)
	in.outdated()
}

// Changes returns a number that stays the same as long as this client changes nothing of the bytes.
func (in *inode) Changes() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.changes
}

func (in *inode) isInline() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.inline
}

func (in *inode) setInline(v bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.inline = v
}
