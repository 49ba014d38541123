package files

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"dfs/client/internal/locks"
	"dfs/client/internal/masters"
	"dfs/client/internal/pending"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// inode is the state that all handles of an open file share. It implements pending.User.
type inode struct {
	t         *Table
	id        dfs.InodeID
	chunkSize int64
	pending   *pending.File

	grow      chan struct{} // held while chunks are being located or added for writing
	inFlight  atomic.Int64  // chunk mutations whose outcome is not known yet
	changing  atomic.Int64  // changes of the bytes in progress
	streams   atomic.Int64  // open Streams, whose writers may buffer bytes
	abandoned locks.Abandoned

	mu          sync.Mutex
	handles     map[*File]struct{}      // guarded by mu
	inline      bool                    // guarded by mu: the file is inline, as far as the client knows
	known       int64                   // guarded by mu: highest chunk count seen
	chunks      map[int64]*openChunk    // guarded by mu: by index
	tail        int64                   // guarded by mu: index of the chunk to append to; -1 if unknown
	tailAt      boottime.Instant        // guarded by mu: when tail was requested
	tailMin     tailEnd                 // guarded by mu: lowest append offset in that chunk
	maxWritten  written                 // guarded by mu: end of the highest write
	limit       writeLimit              // guarded by mu
	share       share                   // guarded by Table.quotas.mu
	changes     uint64                  // guarded by mu: grows with every write
	modified    bool                    // guarded by mu: chunk data was written since the length was recorded
	whole       *wholeFile              // guarded by mu: nil unless a small file's first write is in flight
	witnessed   *pending.WitnessedClose // guarded by mu: nil unless one is in progress
	recording   chan struct{}           // guarded by mu: closed when the length has been recorded; nil if no call records it
	wasModified bool                    // guarded by mu: the recording in progress includes writes, and does not only finalize the tail
	tailOpen    bool                    // guarded by mu: the tail stayed open when the length was last recorded (tail.go)
	finalized   bool                    // guarded by mu: the tail was finalized with handles open, and not written since
	rewrites    bool                    // guarded by mu: the file was written after such a finalization

	// Sync state (sync.go), in addition to that in chunks.
	predictor syncPredictor // guarded by mu
	synced    uint64        // guarded by mu: lease under which other clients' writes were last synced, or 0
	made      bool          // guarded by mu: this client created the file, and has had it open since
	round     *syncRound    // guarded by mu: the next round; nil without waiters
	losses    uint64        // guarded by mu: the number of calls of forgetWrites
	announced atomic.Bool   // the leader may have a result of appendedTo that no sync has withdrawn
	syncing   bool          // guarded by mu: syncRounds is running

	verified atomic.Pointer[chan struct{}] // the result of verifySoon, while that is running
}

// written is how far a file has been written by this client.
type written struct {
	off     int64 // end of the highest write, in the file
	index   int64 // of the chunk that holds the byte before it
	chunk   dfs.ChunkID
	version dfs.Version
}

// Lost implements pending.User. A program has been told that a write succeeded, so the loss counts
// like that of unsynced writes (confirm.go). A caller that names no programs learns of it only from
// the handles or the directory, and may simply open the file again.
func (in *inode) Lost(err error) {
	in.Changed()
	if errors.Is(err, dfserr.ErrNoSpace) { // As on a full local disk, programs can still read.
		in.fail(err)
		return
	}
	var writers []Program
	for _, f := range in.handlesWith(func(f *File) bool { return f.writes && f.writingFor().ID != 0 }) {
		writers = append(writers, f.writingFor())
	}
	in.t.losses.add(in.id, writers, in.t.reportsOfALoss(bySync))
	in.loseHandles(err, everyHandle)
}

// Gone implements pending.User.
func (in *inode) Gone() { in.t.Locks.Forget(in.id) }

func (in *inode) ref() *dfsv1.Ref { return &dfsv1.Ref{Inode: uint64(in.id)} }

// awaitReplicated waits until all the file's writes in flight have been replicated or have failed.
func (in *inode) awaitReplicated(ctx context.Context) error {
	return in.t.Pending.Await(ctx, masters.Replicated, in.id)
}

// fail sets a sticky error on every open handle of the inode.
func (in *inode) fail(err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for f := range in.handles {
		if f.err == nil {
			f.err = err
			f.saveErrorsLocked()
		}
	}
}

// outdated invalidates data that was read ahead.
func (in *inode) outdated() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.changes++
}

// Changed invalidates all cached bytes of the file. It is for changes that Contents does not track.
func (in *inode) Changed() {
	in.t.Contents.Drop(in.id)
	in.outdated()
}

// Changes returns a counter that grows whenever this client changes the file's bytes.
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
