// Package reconcile makes a live tree equal to a snapshot, which may be in another cluster. It is
// the one operation behind a mirror's rounds, promotion and failback (docs/design/mirror.md).
//
// A job keeps no state, and assumes nothing about the live tree that the diffs do not say. It can
// therefore be killed at any step, and repeated with any target. Nobody else may change the live
// tree meanwhile. Run joins all its goroutines. The package has no stable API.
package reconcile

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/async"
)

// Pair is a snapshot of the source and one of the copy, which are equal except at and below the
// outdated entries.
type Pair struct {
	Source, Copy client.Snapshot
	Outdated     []client.OutdatedEntry
}

// Job describes one run.
type Job struct {
	Source, Copy Dir
	Target       client.Snapshot // of Source
	Pair         *Pair           // nil if there is none
	Verify       *Verification   // if not nil, compare files by digest, whatever the diffs say
	Damaged      []Damage        // the files of the copy to replace
	Isolate      *Isolation      // if nil, the first entry that fails ends the job
	// TrustNew says that all inodes that the copy has gained since Pair were made for this Target.
	TrustNew bool
	Limit    *cli.Limiter // of the source; may be nil
	Env      *cli.Env     // for its limit on memory
	Notify   func(format string, args ...any)

	recreate map[client.InodeID]bool // the files of Target that need new inodes; see walk.file
}

// Totals counts what a job has done.
type Totals struct {
	Written    int64 // files that were created or changed
	Moved      int64 // names that existing inodes have gained
	Deleted    int64 // directories, and files with one name
	Bytes      int64 // of file data
	Repaired   int64 // the written files that were damaged
	Unverified int64 // unchanged files that the source could not read

	Outdated []client.OutdatedEntry // where the copy still differs from the target
}

// Add adds the totals of a later pass over the same target.
func (t *Totals) Add(later Totals) {
	t.Written += later.Written
	t.Moved += later.Moved
	t.Deleted += later.Deleted
	t.Bytes += later.Bytes
	t.Repaired += later.Repaired
	t.Unverified, t.Outdated = later.Unverified, later.Outdated
}

// threads is how many entries a job works on at once, unless its limits allow fewer.
const threads = 32

// walk is the state of one pass over the tree.
type walk struct {
	Job
	*changes
	patcher                 *client.Patcher
	local                   *client.Patcher // from the copy's own snapshots
	inodes                  client.Inodes   // of the copy
	slots                   async.Slots
	sourcePair, copyPair    snapshotTree
	earlier                 snapshotTree // of Isolation.Earlier
	written, moved, deleted atomic.Int64
	repaired, unverified    atomic.Int64
	outdated                []client.OutdatedEntry

	files   sync.Map // the *sharedFile of each source inode with several names
	claimed sync.Map // the copy's inodes with several names that already stand for a source inode

	moving *semaphore.Weighted // held while a directory moves or the lot is created; before flagging
	lot    entry               // its inode is nil until it is needed
	parked sync.Map            // the former paths of the directories in the lot, by inode

	flagging *semaphore.Weighted // held while an inode loses its protection
	flags    sync.Map            // the client.Flags that inodes of the copy get at the end

	mu                     sync.Mutex
	lateLinks, latePatches []*entry                // guarded by mu
	failures               []failure               // guarded by mu
	refused                map[client.InodeID]bool // guarded by mu: what the next walk must add to recreate
}

// Run makes the copy equal to the target except for Totals.Outdated, and syncs it.
func (j Job) Run(ctx context.Context) (t Totals, _ error) {
	var pace client.Pacer
	width := j.Env.FilesAtOnce(threads)
	if j.Limit != nil {
		pace, width = j.Limit, min(width, j.Limit.Threads())
	}
	for j.recreate = make(map[client.InodeID]bool); ; {
		found, err := j.loadChanges(ctx)
		if err != nil {
			return t, err
		}
		w := &walk{
			Job: j, changes: found, inodes: j.Copy.Client.Inodes(), slots: make(async.Slots, width-1),
			patcher: client.NewPatcher(j.Source.Client, j.Copy.Client, pace), local: client.NewPatcher(j.Copy.Client, j.Copy.Client, nil),
			moving: semaphore.NewWeighted(1), flagging: semaphore.NewWeighted(1), refused: map[client.InodeID]bool{},
		}
		err = w.run(ctx)
		t.Add(Totals{w.written.Load(), w.moved.Load(), w.deleted.Load(), w.patcher.CopiedBytes(), w.repaired.Load(), w.unverified.Load(), w.outdated})
		if err != nil || len(w.refused) == 0 {
			return t, cli.WithPath(j.Copy.Shown, err)
		}
		maps.Copy(j.recreate, w.refused)
		j.TrustNew = w.TrustNew
	}
}

func (w *walk) run(ctx context.Context) error {
	live, err := w.inodes.GetAttr(ctx, w.Copy.Attr.Inode)
	if err != nil {
		return err
	}
	root := &entry{from: &w.Target.Info.Attr, live: &live, change: &w.top, isNew: w.Pair == nil, inPair: true, verify: w.Verify != nil}
	if w.Pair != nil {
		root.paired = &w.Pair.Copy.Info.Attr
		w.copyPair = snapshotTree{c: w.Copy.Client, root: root.paired}
		w.sourcePair = snapshotTree{c: w.Source.Client, root: &w.Pair.Source.Info.Attr}
	}
	if w.Isolate != nil {
		w.earlier = snapshotTree{c: w.Copy.Client, root: w.Isolate.Earlier}
	}
	if err := w.findLot(ctx, root); err != nil {
		return err
	}
	if err := w.fill(ctx, root); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{w.linkLate, w.patchLate, w.restoreFailed, w.removeLot} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if err := w.patch(ctx, root, nil); err != nil {
		return err
	}
	return w.protect(ctx)
}
