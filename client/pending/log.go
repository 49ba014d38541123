// Package pending makes a client's changes, and keeps those that the cluster does not have yet:
// names and small files that the masters have not been told of, and bytes on their way to replicas.
// docs/caching.md has the modes and the promises.
//
// A call may return before the cluster has its change only under a right, which a master grants on
// an inode that nobody else uses, and while the client is sure of that right: for as long as it has
// trusted its cache without a gap. Every other change goes to a master at once. Await is how a call
// waits for earlier work.
//
// It does not send bytes: package files does, and notes each write here as a Flight.
//
// # A new operation by inode
//
// It is a method of Log in names.go, with a method of client.Inodes that builds its request.
//
//  1. To have the master make it, describe what it changes of the cache (effect), and call mutate.
//     That waits for the earlier changes of those inodes, and hides them from readers meanwhile.
//  2. To make it under rights, too, call change before that. Its function applies the rule of
//     package namespace to the cache, as the master will when it is told (master/fsm, changeName).
//     What the cache does not know is an error there, and then the master is asked.
//
// # Concurrency
//
// Everything is safe for concurrent use. Log.mu guards all state of the package. Under it are
// locked: masters.Permits, the Tree, masters.Handles. It is taken under masters.Conn.mu and under
// the mutex of a chunkio.Writer, so that it is never held across a call, nor while a User is told
// of a loss.
package pending

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client/internal/task"
	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config is what a Log is made of.
type Config struct {
	Masters *masters.Conn
	Tree    *metacache.Inodes
	Copies  Copies
	Tasks   *task.Group
	Logger  hclog.Logger

	Caches    bool // else no right is asked for
	SyncNames bool // no right on a directory is
}

// Copies are those of attributes and names outside of the Tree: a kernel's.
type Copies interface {
	// Forget returns once no copy of the inodes' attributes is in use that was made before the
	// call. ForgetAll does so for all inodes.
	Forget(inodes ...dfs.InodeID)
	ForgetAll()
	// Named and ForgetName are as of masters.Cache.
	Named(dirs ...dfs.InodeID) []dfs.InodeID
	ForgetName(dir dfs.InodeID)
}

// Log is what a client has done and the cluster does not have yet. It implements masters.Cache.
type Log struct {
	cfg     Config
	flights atomic.Int64  // in all files
	uncommitted  atomic.Int64  // changes of which the master does not know
	hurry   chan struct{} // one token: somebody waits for changes to be sent

	mu   sync.Mutex
	changed chan struct{} // closed and replaced when flights end, or rights are confirmed or lost

	delegations    map[dfs.InodeID][]*delegation // that stand, or under which something is pending; oldest first
	grantRequests map[*grantRequest]struct{}
	giveBack  func(*dfsv1.BehindRight) // tells the masters on the latest stream that a right has ended

	files   map[dfs.InodeID]*File  // open, or with something on its way
	flightSeq   uint64                 // number of the latest flight
	bytes   int64                  // on their way
	noSpaceUntil  time.Time              // nothing is written behind before
	freeSpaceAt  time.Time              // when a master last said that the chunkservers have room, by granting a right
	homes   map[dfs.InodeID]home   // also some whose right has ended
	asked   map[dfs.InodeID]*delegation // files of which the master was asked, with the changes in telling, whether others use them
	numbers inodeNumbers
	dirs    bool // the master takes directories that were made behind
	oldDirs bool // it takes the removal of others, too

	removed   *dfsv1.Removed // the directory that was removed last
	removedAt time.Time

	queue   []*change              // to be sent
	committing []*change              // sent, and not answered yet
	sending bool                   // send runs
	seq     uint64                 // number of the latest change
	doneSeq    uint64                 // changes up to here are known to the master, or lost
	answer  chan struct{}          // closed and replaced when told grows
	last    map[dfs.InodeID]uint64 // number of an inode's latest change, of those that the master does not know
	intents intents
	lost    map[dfs.InodeID]error // directories in which changes were lost, until SyncDir tells; at most changesMax
}

// New returns an empty Log.
func New(cfg Config) *Log {
	return &Log{
		cfg: cfg, hurry: make(chan struct{}, 1), changed: make(chan struct{}), answer: make(chan struct{}), delegations: map[dfs.InodeID][]*delegation{}, grantRequests: map[*grantRequest]struct{}{},
		giveBack: func(*dfsv1.BehindRight) {}, files: map[dfs.InodeID]*File{}, homes: map[dfs.InodeID]home{}, asked: map[dfs.InodeID]*delegation{},
		last: map[dfs.InodeID]uint64{}, lost: map[dfs.InodeID]error{},
	}
}

func (l *Log) broadcastLocked() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// Await returns when a promise holds of all that was done to some inodes before the call; without
// any named, of everything. That something was lost instead is told elsewhere:
// to the Users of files, and by SyncDir.
func (l *Log) Await(ctx context.Context, p masters.Barrier, inodes ...dfs.InodeID) error {
	if p != masters.Replicated && p.Includes(masters.Replicated) && l.uncommitted.Load() > 0 {
		l.pinWrites(inodes)
	}
	if p.Includes(masters.Replicated) && l.flights.Load() > 0 {
		if err := l.awaitFlights(ctx, l.flightsOf(inodes)); err != nil {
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
			seq = max(seq, f.written) // not its latest change: else every touch would cost a message
		}
	}
	l.mu.Unlock()
	if p.Includes(masters.Committed) {
		return l.awaitCommit(ctx, seq, true)
	}
	return l.awaitLogged(ctx, seq)
}

// pinWrites keeps the queued writes to some inodes, or to all if none is named, in the queue. Move
// could otherwise turn them into a flight after Await has waited for the flights.
func (l *Log) pinWrites(inodes []dfs.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ch := range l.queue {
		if f := ch.file; f != nil && (len(inodes) == 0 || slices.Contains(inodes, f.inode)) {
			f.awaited = f.written
		}
	}
}

// Status is what the cluster does not have.
type Status struct {
	Changes int                   // of names and small files
	Files   []dfs.InodeID         // whose bytes are on their way
	Bytes   int64                 // of those
	Lost    map[dfs.InodeID]error // directories in which changes came to nothing, unless SyncDir has said so
}

// Status returns it as it is now.
func (l *Log) Status() Status {
	files := l.Written()
	l.mu.Lock()
	defer l.mu.Unlock()
	return Status{Changes: int(l.uncommitted.Load()), Files: files, Bytes: l.bytes, Lost: maps.Clone(l.lost)}
}

// Written returns the files whose bytes are on their way.
func (l *Log) Written() (files []dfs.InodeID) {
	if l.flights.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for inode, f := range l.files {
		if len(f.flights) > 0 {
			files = append(files, inode)
		}
	}
	return files
}

// SyncDir returns when the names in a directory are durable, with the error that changes there have
// met since they returned.
func (l *Log) SyncDir(ctx context.Context, dir dfs.InodeID) error {
	if err := l.Await(ctx, masters.Committed); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.lost[dir]
	delete(l.lost, dir)
	return err
}

// Hurry has changes told now that would wait for others to go with them.
func (l *Log) Hurry() {
	select {
	case l.hurry <- struct{}{}:
	default:
	}
}
