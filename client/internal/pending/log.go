// Package pending makes a client's changes and tracks its write-back: uncommitted changes of names
// and small files, and chunk writes in flight. docs/design/delegations.md describes the cache modes
// and the barriers. The package is implementation.
//
// A call may return before the cluster has its change only under a delegation, which the leader
// grants on an inode that no other session uses. The delegation must also be confirmed: the client
// must have trusted its cache without a gap since the grant. All other changes go to the leader
// synchronously. A call waits for earlier write-back with [Log.Await].
//
// This package sends no chunk data. Package files does, and registers each write-back write here as
// a [Write].
//
// A [Log] has three parts: the delegations (delegationTable), the queue of changes (changeQueue),
// and the writes in flight (writeSet). Each type's comment gives its invariants.
//
// # Adding an operation by inode
//
// Add a method of Log to names.go, and a method of client.Inodes that builds its request.
//
//  1. For the synchronous path, describe its effect on the cache and call mutate, which waits
//     for earlier changes of those inodes and hides them from readers meanwhile.
//  2. To support write-back too, call changeQueue.change first. Its function applies the rule of
//     package namespace to the cache, as the master will at the commit (master/fsm, changeName). A
//     cache miss is an error there, and the operation then takes the synchronous path.
//
// # Concurrency
//
// All types are safe for concurrent use. Log.mu guards all state of the package. It comes after
// masters.Conn.mu and the mutex of a chunkio.Writer, and before masters.Permits, the Tree and
// masters.Handles. It is therefore never held across an RPC or a call of User.Lost. One goroutine,
// send, runs while changes are queued, and another while a round of intents is in flight.
package pending

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/go-hclog"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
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
	Chunks  Chunks // may be nil

	Caches     bool // if false, the client asks for no delegations
	SyncNames  bool // if true, it asks for no directory delegations
	AsyncClose bool // if true, the close of a new private file may return early
}

// Chunks stands for the client's reads and writes at chunkservers.
type Chunks interface {
	// AwaitsChunkserver reports whether a chunkserver holds one of them up.
	AwaitsChunkserver() bool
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

// shared is what a Log and its three parts have in common.
type shared struct {
	cfg     Config
	mu      sync.Mutex
	records records
}

// Log holds a client's delegations and pending write-back. Its methods are the operations that
// other packages call, and it implements masters.Cache.
//
// Its three parts share one mutex, because these invariants span them:
//   - A change or a Write is counted in its delegations in the critical section that finds them
//     active. A recall therefore either prevents it or waits for it.
//   - A Move replaces queued changes by a Write in one step, so their bytes are always pending in
//     one of the two forms.
type Log struct {
	shared
	delegations *delegationTable
	queue       *changeQueue
	writes      *writeSet
}

// New returns an empty Log.
func New(cfg Config) *Log {
	l := &Log{shared: shared{cfg: cfg}}
	l.delegations = &delegationTable{
		shared: &l.shared, byInode: map[dfs.InodeID][]*delegation{}, grantRequests: map[*grantRequest]struct{}{},
		giveBack: func(*dfsv1.BehindRight) {}, homes: map[dfs.InodeID]home{},
	}
	l.queue = &changeQueue{
		shared: &l.shared, delegations: l.delegations, hurry: make(chan struct{}, 1), closing: make(chan struct{}, 1),
		last: map[dfs.InodeID]uint64{}, queried: map[dfs.InodeID]*delegation{}, lost: map[dfs.InodeID]error{},
		closes: asyncCloses{unreported: map[dfs.InodeID]error{}},
	}
	l.writes = &writeSet{shared: &l.shared, queue: l.queue, files: map[dfs.InodeID]*File{}}
	return l
}

// Await waits until all earlier changes to the given inodes have passed barrier p. With no inodes,
// it covers all changes. It does not report lost changes: User.Lost and SyncDir do.
func (l *Log) Await(ctx context.Context, p masters.Barrier, inodes ...dfs.InodeID) error {
	if p != masters.Replicated && p.Includes(masters.Replicated) && l.queue.uncommitted.Load() > 0 {
		l.queue.pinWrites(inodes)
	}
	if p.Includes(masters.Replicated) && l.writes.count.Load() > 0 {
		if err := l.writes.await(ctx, l.writes.of(inodes)); err != nil {
			return err
		}
	}
	if p == masters.Replicated || l.queue.uncommitted.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	seq := uint64(0)
	if len(inodes) == 0 {
		seq = l.queue.seq
	}
	for _, inode := range inodes {
		if p.Includes(masters.Committed) {
			seq = max(seq, l.queue.last[inode])
		} else if f := l.writes.files[inode]; f != nil {
			seq = max(seq, f.written) // not its latest change, or every touch would cost an RPC
		}
	}
	l.mu.Unlock()
	if p.Includes(masters.Committed) {
		return l.queue.awaitCommit(ctx, seq, true)
	}
	return l.queue.awaitLogged(ctx, seq)
}

// pinWrites keeps the queued writes to some inodes, or to all if none is named, in the queue.
//
// Await calls it first, because a Move could otherwise carry the bytes past the barrier:
//  1. An inline write is queued. An fsync waits for the writes in flight, and finds none.
//  2. Another thread makes the file outgrow its inode. Move voids the queued change, and puts its
//     bytes into a new Write.
//  3. The fsync waits for the queue, which drops the void change. It returns although no server has
//     the bytes.
func (q *changeQueue) pinWrites(inodes []dfs.InodeID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, ch := range q.unsent {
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
	return Status{Changes: int(l.queue.uncommitted.Load()), Files: files, Bytes: l.writes.bytes, Lost: maps.Clone(l.queue.lost), LostFiles: l.queue.closes.lost}
}

// Written returns the files with writes in flight.
func (l *Log) Written() (files []dfs.InodeID) {
	if l.writes.count.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for inode, f := range l.writes.files {
		if len(f.inFlight) > 0 {
			files = append(files, inode)
		}
	}
	return files
}

// SyncDir waits until a directory's entries are durable. If write-back changes in the directory
// were lost, it returns their error, once.
func (l *Log) SyncDir(ctx context.Context, dir dfs.InodeID) error {
	if err := l.writes.awaitCloses(ctx); err != nil {
		return err
	}
	if err := l.Await(ctx, masters.Committed); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.queue.lost[dir]
	delete(l.queue.lost, dir)
	l.records.lostChanges.Delete(dir)
	return err
}

// Hurry sends the queued changes without waiting for the batch to fill.
func (l *Log) Hurry() { l.queue.sendNow() }
