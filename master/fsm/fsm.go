// Package fsm is the master's replicated state machine. It applies the dfsv1.Command entries of the
// Raft log, in order, to master/kv, and gives the RPC handlers views of the result. It is part of
// the master's implementation.
//
// Applying is a pure function of (state, index, command). Packages namespace, chunks and locks
// implement the operations; this package decodes commands, manages sessions and the reply cache,
// and encodes and stores the changes. A replica, in this package, is one master's copy of the state
// machine. Replicas that have applied the same entries have the same kv state hash.
//
// # One entry, one kv.Txn
//
// Each entry is one kv.Txn with the entry's index, and kv writes the transactions of a batch
// together. A command's changes are collected in decoded form and stored only if it succeeds. A
// failed command leaves only its cached reply, and its error is an ordinary result
// (Result.error_reason).
//
// Fatal errors are an entry that does not decode, an unknown command, an unreadable or inconsistent
// state, and a failed write. They stop the replica: OnFail is called once, and every later entry
// gets the same error value in place of a *dfsv1.Result.
//
// # Retried requests
//
// A command with a session in its header is executed once: r/<session>/<seq mod ReplyWindow> holds
// the Result of the latest request in that slot. A retry with the same seq gets that Result, and an
// older seq gets ErrDuplicate. Results that call for a retry with the same seq are not cached.
// These are errors whose class is not GiveUp, and results with More set, after which the leader
// proposes the same command again to continue it (a Create or Truncate that deletes many chunks, or
// a SetAttr that changes the replication of many). Commands without a session are not deduplicated.
//
// A command that is stamped with another term than that of its entry (Stamp) gets ErrNotLeader. It
// changes nothing, not even the reply cache, so its client can send it to the current leader.
//
// # Views
//
// A View is the state as of the latest applied index. A size-bounded cache serves hot values in
// decoded form; the comment on type cache explains why a view never sees a value of another index.
//
// # Snapshots
//
// In this package a snapshot is one of a directory (docs/design/snapshots.md), and View.AsOf reads
// it. Raft's copy of the whole state is a state stream, which kv writes and FSM.Restore installs.
//
// # Concurrency
//
// Calls of ApplyBatch, Apply and Restore must not overlap. Everything else is
// safe for concurrent use, except that each View belongs to one goroutine. The package's mutexes
// are leaves, and it starts no goroutines.
package fsm

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config configures a state machine. The zero value is usable.
type Config struct {
	// CacheBytes bounds the estimated memory of the cache of decoded values. 0 means 64 MiB.
	CacheBytes int64
	// OnFail is called once, from Raft's goroutine, when the replica must stop. It must not block,
	// and may be nil.
	OnFail func(error)
	// Logger receives the failure. nil discards it.
	Logger hclog.Logger
	// Observer is nil, except in tests.
	Observer Observer
}

const defaultCacheBytes = 64 << 20

// FSM is the state machine. It implements raftlog.FSM.
type FSM struct {
	db    *kv.DB
	cfg   Config
	cache atomic.Pointer[cache] // nil while a state stream is being installed
	txn   txn                   // the running command; owned by Raft's goroutine
	rules *rules                // the current level's rules; owned by Raft's goroutine. nil: reload from the state
	watch atomic.Pointer[func(Change)]

	noPolicies atomic.Bool // the applied state is known to have no storage policy

	orphans orphanList
	hashes  stateHashes

	failOnce sync.Once
	failed   atomic.Pointer[error]
}

// New returns a state machine over an open DB, which it does not close. Entries at or below
// db.Applied are skipped.
func New(db *kv.DB, cfg Config) *FSM {
	if cfg.CacheBytes <= 0 {
		cfg.CacheBytes = defaultCacheBytes
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	if cfg.OnFail == nil {
		cfg.OnFail = func(error) {}
	}
	f := &FSM{db: db, cfg: cfg}
	f.cache.Store(newCache(cfg.CacheBytes, db.Applied()))
	return f
}

// Change describes the effects of one command on the namespace or, if the command failed, the
// inodes on which the failure depends.
type Change struct {
	Index   dfs.Index
	Header  *dfsv1.MutationHeader // nil: the command did not come from a client
	Touched []dfs.InodeID         // inodes whose attributes, entries, xattrs or inline data changed; may repeat
	Read    []dfs.InodeID         // inodes that it read or searched; may repeat
	// Accesses are the access times that the command raised. Their inodes are not in Touched,
	// because nothing else about them changed.
	Accesses  []*dfsv1.Access
	By        dfs.SessionID // the session that reported Accesses; 0: none
	Truncated dfs.InodeID   // truncated file whose old bytes chunkservers may still serve; 0: none
	Tail      dfs.InodeID   // file about which it changed nothing that a sole writer relies on; 0: none
	Recorded  []dfs.InodeID // files whose writes a client recorded, and whose tails stay open
	NewChunks []dfs.ChunkID // chunks that it created
	Lowered   []dfs.ChunkID // chunks that it left to snapshots, and that may need fewer replicas now
	Grants    []uint64      // subset of Touched: directories whose only change is a new delegation
	Own       bool          // the session in Header already knows all the changes

	Marks       []Mark        // the marks of unsynced files that it changed
	PowerFailed bool          // it recorded that a chunkserver is back from a power failure
	Losses      []dfs.InodeID // files whose records of lost writes it changed
	Access      bool          // it may have outdated the access record (package accessrecord)
}

// Watch registers fn to be called for each command, on Raft's goroutine, after the outcome is known
// and before any view can see it. fn must not block or keep the slices. nil unregisters it.
func (f *FSM) Watch(fn func(Change)) {
	if fn == nil {
		f.watch.Store(nil)
		return
	}
	f.watch.Store(&fn)
}

// notifyWatcher calls the function registered with Watch, if any.
func (f *FSM) notifyWatcher(t *txn, cmd *dfsv1.Command, res *dfsv1.Result) {
	if fn := f.watch.Load(); fn != nil {
		t.touched = t.dirty.inodes(t.touched[:0])
		c := Change{
			Index: t.index, Header: cmd.GetHeader(), Touched: t.touched, Read: t.seen, Truncated: t.truncated, Tail: cmp.Or(t.dated, tailOf(cmd)),
			NewChunks: t.newChunks, Lowered: t.lowered, Grants: res.GetGranted(), Own: cmd.GetChangeNames() != nil, Recorded: t.recorded,
			Marks: t.dirty.marks(), PowerFailed: cmd.GetServerEvent().GetPowerFailed(), Losses: t.dirty.losses(),
			Access: t.changesAccess(cmd),
		}
		if a := cmd.GetAccessed(); a != nil {
			c.Touched, c.Read, c.Accesses, c.By = nil, nil, a.GetAccesses(), dfs.SessionID(a.GetSession())
		}
		if cmd.GetEndNames() != nil || cmd.GetCountNames() != nil {
			c.Touched = nil // nothing changed that clients can see
		}
		(*fn)(c)
	}
}

// tailOf returns the file whose tail a command opens or finalizes, that it fences before
// finalizing, whose write delegation it ends, or whose length the leader records by itself.
func tailOf(cmd *dfsv1.Command) dfs.InodeID {
	if cmd.GetSettleTail().GetAbandoned() { // the time changes too
		return 0
	}
	if c := cmd.GetCommitLength(); c != nil && cmd.GetHeader() == nil {
		return dfs.InodeID(c.GetInode())
	}
	return dfs.InodeID(max(cmd.GetOpenTail().GetInode(), cmd.GetFenceFile().GetInode(), cmd.GetSettleTail().GetInode(), cmd.GetEndBehind().GetInode()))
}

// Applied returns the index of the newest command that views see. Raft's own entries do not count:
// it may stay below Raft's applied index.
func (f *FSM) Applied() dfs.Index { return f.db.Applied() }

// Err returns the error that stopped the replica, or nil.
func (f *FSM) Err() error {
	if p := f.failed.Load(); p != nil {
		return *p
	}
	return nil
}

// fail stops the replica and returns the first error that stopped it.
func (f *FSM) fail(err error) error {
	f.failOnce.Do(func() {
		f.failed.Store(&err)
		f.cfg.Logger.Error("state machine stopped", "error", err)
		// Without this the next start would trust the state, and stop at the same entry.
		if errors.Is(err, dfserr.ErrCorrupt) {
			if err := f.db.MarkSuspect(); err != nil {
				f.cfg.Logger.Error("cannot record that the metadata may be damaged", "error", err)
			}
		}
		f.cfg.OnFail(err)
	})
	return *f.failed.Load()
}

// Apply applies one entry; see ApplyBatch.
func (f *FSM) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies entries in order and returns when all of them are visible. For each it returns
// a *dfsv1.Result, an error when the replica has stopped, or nil for an entry that is not a command
// or was applied before a restart.
func (f *FSM) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	for rest, at := logs, 0; len(rest) > 0; rest = logs[at:] {
		f.hashes.record(f.db, dfs.Index(rest[0].Index))
		n := entriesBeforeHash(rest)
		f.applyAll(rest[:n], out[at:])
		at += n
	}
	return out
}

// applyAll applies entries, stores their results in out, and flushes.
func (f *FSM) applyAll(logs []*raft.Log, out []any) {
	begun := f.db.Applied()
	for i, l := range logs {
		index := dfs.Index(l.Index)
		switch err := f.Err(); {
		case err != nil:
			out[i] = err
		case l.Type != raft.LogCommand || index <= begun:
		default:
			res, err := f.applyEntry(index, l.Term, l.Data)
			if err != nil {
				out[i] = f.fail(err)
				continue
			}
			out[i] = res
		}
	}
	// Flush even after a failure: every change that gets a result must be visible.
	if err := f.db.Flush(); err != nil {
		err = f.fail(err)
		for i := range logs {
			if out[i] != nil {
				out[i] = err
			}
		}
	}
	f.orphans.publish()
}

// Restore atomically replaces the state with a state stream. Views opened earlier keep the old
// state. After an error the old state is still in place, unless the error is that the new state has
// an apply level that this version does not know.
func (f *FSM) Restore(r io.ReadCloser) error {
	defer r.Close()
	f.cache.Store(nil)
	f.rules = nil
	f.noPolicies.Store(false)
	err := f.db.InstallStream(context.Background(), r)
	f.cache.Store(newCache(f.cfg.CacheBytes, f.db.Applied()))
	if err != nil {
		return err
	}
	return f.CheckLevel()
}
