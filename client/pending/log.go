// Package pending makes a client's changes and tracks its write-back: uncommitted changes of names
// and small files, and chunk writes in flight. docs/design/delegations.md describes the cache modes
// and the barriers. The package is implementation and may change.
//
// A call may return before the cluster has its change only under a delegation, which the leader
// grants on an inode that no other session uses. The delegation must also be confirmed: the client
// must have trusted its cache without a gap since the grant. All other changes go to the leader
// synchronously. A call waits for earlier write-back with [Log.Await].
//
// This package sends no chunk data. Package files does, and registers each write-back write here as
// a [Write].
//
// # Adding an operation by inode
//
// Add a method of Log to names.go, and a method of client.Inodes that builds its request.
//
//  1. For the synchronous path, describe its effect on the cache and call mutate, which waits
//     for earlier changes of those inodes and hides them from readers meanwhile.
//  2. To support write-back too, call change first. Its function applies the rule of package
//     namespace to the cache, as the master will at the commit (master/fsm, changeName). A
//     cache miss is an error there, and the operation then takes the synchronous path.
//
// # Concurrency
//
// All types are safe for concurrent use. Log.mu guards all state of the package. It comes after
// masters.Conn.mu and the mutex of a chunkio.Writer, and before masters.Permits, the Tree and
// masters.Handles. It is therefore never held across an RPC or a call of User.Lost. One goroutine,
// send, runs while changes are queued.
package pending

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/internal/async"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config configures a Log.
type Config struct {
	Masters *masters.Conn
	Tree    *metacache.Inodes
	Copies  Copies
	Tasks   *async.Group
	Logger  hclog.Logger

	Caches     bool // if false, the client asks for no delegations
	SyncNames  bool // if true, it asks for no directory delegations
	AsyncClose bool // if true, the close of a new private file may return early
}

// Copies stands for attributes and names that are cached outside the Tree, by a kernel.
type Copies interface {
	// Forget returns once no earlier copy of the inodes' attributes is in use. ForgetAll does the
	// same for all inodes.
	Forget(inodes ...dfs.InodeID)
	ForgetAll()
	// Named and ForgetName are as in masters.Cache.
	Named(dirs ...dfs.InodeID) []dfs.InodeID
	ForgetName(dir dfs.InodeID)
}

// Log holds a client's delegations and pending write-back. It implements masters.Cache.
type Log struct {
	cfg         Config
	inFlight    atomic.Int64  // writes in flight, in all files
	uncommitted atomic.Int64  // changes not committed yet
	hurry       chan struct{} // signals that a call waits for queued changes
	closing     chan struct{} // signals that a close does

	mu      sync.Mutex
	changed chan struct{} // closed and replaced when writes end, or delegations are confirmed or lost

	delegations   map[dfs.InodeID][]*delegation // active, or with pending write-back; oldest first
	grantRequests map[*grantRequest]struct{}
	giveBack      func(*dfsv1.BehindRight) // returns a delegation on the latest stream

	files        map[dfs.InodeID]*File       // open, or with writes in flight
	writeSeq     uint64                      // number of the latest Write
	bytes        int64                       // in flight
	noSpaceUntil time.Time                   // write-back of chunk data is suspended until then
	freeSpaceAt  time.Time                   // latest grant of a file delegation, which implies free space
	homes        map[dfs.InodeID]home        // may include files whose delegation has ended
	queried      map[dfs.InodeID]*delegation // files that the batch in committing asks the leader about
	numbers      inodeNumbers
	dirs         bool // the leader accepts write-back creation of directories
	oldDirs      bool // it also accepts write-back removal of older directories

	removed   *dfsv1.Removed // the directory that was removed last
	removedAt time.Time

	queue      []*change              // not sent yet
	committing []*change              // sent, and not answered yet
	sending    bool                   // the send goroutine is running
	seq        uint64                 // number of the latest change
	doneSeq    uint64                 // changes up to this seq are committed or lost
	answer     chan struct{}          // closed and replaced when doneSeq grows
	last       map[dfs.InodeID]uint64 // seq of each inode's latest uncommitted change
	intents    intents
	gathering  gathering
	closes     asyncCloses
	lost       map[dfs.InodeID]error // directories with lost changes, until SyncDir reports them; at most changesMax
}

// New returns an empty Log.
func New(cfg Config) *Log {
	return &Log{
		cfg: cfg, hurry: make(chan struct{}, 1), closing: make(chan struct{}, 1),
		changed: make(chan struct{}), answer: make(chan struct{}),
		delegations: map[dfs.InodeID][]*delegation{}, grantRequests: map[*grantRequest]struct{}{},
		giveBack: func(*dfsv1.BehindRight) {}, files: map[dfs.InodeID]*File{}, homes: map[dfs.InodeID]home{}, queried: map[dfs.InodeID]*delegation{},
		last: map[dfs.InodeID]uint64{}, lost: map[dfs.InodeID]error{}, closes: asyncCloses{unreported: map[dfs.InodeID]error{}},
	}
}

func (l *Log) broadcastLocked() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// Await waits until all earlier changes to the given inodes have passed barrier p. With no inodes,
// it covers all changes. It does not report lost changes: User.Lost and SyncDir do.
func (l *Log) Await(ctx context.Context, p masters.Barrier, inodes ...dfs.InodeID) error {
	if p != masters.Replicated && p.Includes(masters.Replicated) && l.uncommitted.Load() > 0 {
		l.pinWrites(inodes)
	}
	if p.Includes(masters.Replicated) && l.inFlight.Load() > 0 {
		if err := l.awaitWrites(ctx, l.writesOf(inodes)); err != nil {
			return err
		}
	}
	if p == masters.Replicated || l.uncommitted.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	seq := uint64(0)
	if len(inodes) == 0 {
		seq = l.seq
	}
	for _, inode := range inodes {
		if p.Includes(masters.Committed) {
			seq = max(seq, l.last[inode])
		} else if f := l.files[inode]; f != nil {
			seq = max(seq, f.written) // not its latest change, or every touch would cost an RPC
		}
	}
	l.mu.Unlock()
	if p.Includes(masters.Committed) {
		return l.awaitCommit(ctx, seq, true)
	}
	return l.awaitLogged(ctx, seq)
}

// pinWrites keeps the queued writes to some inodes, or to all if none is named, in the queue. Move
// could otherwise turn them into a chunk write after Await has waited for those in flight.
func (l *Log) pinWrites(inodes []dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ch := range l.queue {
		if f := ch.file; f != nil && (len(inodes) == 0 || slices.Contains(inodes, f.inode)) {
			f.awaited = f.written
		}
	}
}

// Status describes the pending write-back.
type Status struct {
	Changes   int                   // uncommitted changes of names and small files
	Files     []dfs.InodeID         // files with writes in flight
	Bytes     int64                 // bytes in flight
	Lost      map[dfs.InodeID]error // directories with lost changes that SyncDir has not reported
	LostFiles int                   // files that have ever been lost after their close had returned early
}

// Status returns the current Status.
func (l *Log) Status() Status {
	files := l.Written()
	l.mu.Lock()
	defer l.mu.Unlock()
	return Status{Changes: int(l.uncommitted.Load()), Files: files, Bytes: l.bytes, Lost: maps.Clone(l.lost), LostFiles: l.closes.lost}
}

// Written returns the files with writes in flight.
func (l *Log) Written() (files []dfs.InodeID) {
	if l.inFlight.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for inode, f := range l.files {
		if len(f.inFlight) > 0 {
			files = append(files, inode)
		}
	}
	return files
}

// SyncDir waits until a directory's entries are durable. If write-back changes in the directory
// were lost, it returns their error, once.
func (l *Log) SyncDir(ctx context.Context, dir dfs.InodeID) error {
	if err := l.awaitCloses(ctx); err != nil {
		return err
	}
	if err := l.Await(ctx, masters.Committed); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.lost[dir]
	delete(l.lost, dir)
	return err
}

// Hurry sends the queued changes without waiting for the batch to fill.
func (l *Log) Hurry() {
	select {
	case l.hurry <- struct{}{}:
	default:
	}
}
