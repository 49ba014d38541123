package chunkconfigs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/records"
	dfsv1 "dfs/proto/dfs/v1"
)

// A snapshot is one moment for all chunks below its directory. The leader therefore pauses their
// writers: it grants only read-only leases there, and has each primary that may have a writable one
// finish and sync its mutations (docs/design/snapshots.md).

const (
	// drainParallel bounds the concurrent calls to primaries. It is high because writers are
	// waiting.
	drainParallel = 256
	// pauseWait is how long a request for a writable lease waits for a pause. It then gets a
	// read-only one.
	pauseWait = 2 * time.Second
)

// pauses holds the pauses in progress. Its lock orders the decision about each lease with the start
// of a pause and with the search for writable leases. For that it is held across reads of the
// state, but only while a pause is in progress.
type pauses struct {
	mu     sync.Mutex
	active []*Pause // guarded by mu

	syncing map[<-chan struct{}]dfs.InodeID // guarded by mu; the directories of holdStreams, by the end of each hold
}

// Pause keeps the chunks below a directory from being written.
type Pause struct {
	co   *Coordinator
	dir  dfs.InodeID
	over chan struct{} // closed by End

	// writable has the chunks, anywhere, whose primaries may have a writable lease or unsynced
	// data. pauses.mu guards it.
	writable map[dfs.ChunkID]struct{}
}

// ChunkError says that the replicas of a file's chunk cannot be synced.
type ChunkError struct {
	Inode dfs.InodeID
	Err   error
}

func (e *ChunkError) Error() string { return fmt.Sprintf("inode %d: %v", e.Inode, e.Err) }
func (e *ChunkError) Unwrap() error { return e.Err }

// SyncBelow syncs the chunks below a directory while their writers run, which leaves little to sync
// during a pause. It also replaces primaries that do not answer. It may return a *ChunkError.
func (co *Coordinator) SyncBelow(ctx context.Context, dir dfs.InodeID) error {
	if err := co.awaitUnsyncedKnown(ctx); err != nil {
		return err
	}
	defer co.holdStreams(dir)()
	below, err := co.chunksBelow(dir, co.Fleet.Leases.UnsyncedChunks())
	if err != nil {
		return err
	}
	return co.forEachPrimary(ctx, below, func(ctx context.Context, c dfsv1.ChunkClient, id dfs.ChunkID, version dfs.Version) error {
		_, err := c.Sync(ctx, &dfsv1.SyncRequest{Chunk: uint64(id), Version: uint64(version)})
		return err
	})
}

// awaitUnsyncedKnown waits until no lease of the previous leader is in use, and the live servers
// have reported their unsynced chunks. Every replica reports those, so a server that is away hides
// none that can be read.
func (co *Coordinator) awaitUnsyncedKnown(ctx context.Context) error {
	if err := co.Fleet.AwaitFormerLeases(ctx); err != nil {
		return err
	}
	for began, timeout := time.Now(), timeToAnswer(ctx); ; {
		safe, settling := co.Fleet.SafeMode(), co.Fleet.Inherited.Settling()
		switch {
		case !safe.On && settling == 0:
			return nil
		case time.Since(began) < timeout:
		case safe.On:
			return dfserr.Errorf(dfserr.ErrSafeMode, "only %d of %d chunkservers have registered", safe.Registered, safe.Known)
		default:
			return dfserr.Errorf(dfserr.ErrBusy, "chunkserver %s is still syncing its disks after a restart", settling)
		}
		if err := async.Sleep(ctx, 2*lengthRetryMin); err != nil {
			return err
		}
	}
}

// chunksBelow returns those of the chunks whose files are below a directory, with their files.
func (co *Coordinator) chunksBelow(dir dfs.InodeID, ids []dfs.ChunkID) (map[dfs.ChunkID]dfs.InodeID, error) {
	v, err := co.Meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	below := map[dfs.ChunkID]dfs.InodeID{}
	for _, id := range ids {
		r, ok, err := v.Chunk(id)
		if ok && r.Inode != 0 {
			if ok, err = v.IsBelow(r.Inode, dir); ok {
				below[id] = r.Inode
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return below, nil
}

// forEachPrimary makes a call to the primary of each chunk, like askPrimary. It skips chunks that
// have been deleted, or lost by all their replicas, and those that cannot be written
// because they are coded or out of reach (unreadable.go).
func (co *Coordinator) forEachPrimary(ctx context.Context, files map[dfs.ChunkID]dfs.InodeID, call primaryCall) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(drainParallel)
	record := func(id dfs.ChunkID) (chunks.Record, error) {
		r, err := co.Records.Owned(id)
		if err == nil && (r.Coded != nil || co.outOfReach(id, &r)) {
			err = errOutOfReach
		}
		return r, err
	}
	unlessDamaged := func(ctx context.Context, c dfsv1.ChunkClient, id dfs.ChunkID, version dfs.Version) error {
		err := call(ctx, c, id, version)
		if err != nil && co.damaged(id, err) {
			return nil
		}
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(files)) {
		g.Go(func() error {
			switch err := co.askPrimary(ctx, id, record, "sync it at", unlessDamaged); {
			case err == nil, records.IsGone(err), errors.Is(err, errOutOfReach), errors.Is(err, ErrLost), errors.Is(err, errDiskAbsent):
				return nil
			default:
				return &ChunkError{Inode: files[id], Err: err}
			}
		})
	}
	return g.Wait()
}

// Pause stops granting writable leases below a directory, until the caller calls End. SyncBelow
// must have succeeded in this term.
func (co *Coordinator) Pause(dir dfs.InodeID) *Pause {
	co.pauses.mu.Lock()
	defer co.pauses.mu.Unlock()
	p := &Pause{co: co, dir: dir, over: make(chan struct{}), writable: map[dfs.ChunkID]struct{}{}}
	for _, id := range co.Fleet.Leases.UnsyncedChunks() {
		p.writable[id] = struct{}{}
	}
	co.pauses.active = append(co.pauses.active, p)
	return p
}

// End lets the writers continue. If the caller has proposed a snapshot, that command must have been
// applied, or the term must be over.
func (p *Pause) End() {
	p.co.pauses.mu.Lock()
	defer p.co.pauses.mu.Unlock()
	p.co.pauses.active = slices.DeleteFunc(p.co.pauses.active, func(other *Pause) bool { return other == p })
	close(p.over)
}

// Drain makes the leases below the directory read-only, and waits until all replicas have synced
// the same mutations. It may return a *ChunkError.
func (p *Pause) Drain(ctx context.Context) error {
	mu := &p.co.pauses.mu
	mu.Lock()
	ids := slices.Collect(maps.Keys(p.writable))
	mu.Unlock()
	below, err := p.co.chunksBelow(p.dir, ids)
	if err != nil {
		return err
	}
	mu.Lock()
	for id := range below { // a chunk returns to writable if its file is moved out and gets a lease there
		delete(p.writable, id)
	}
	mu.Unlock()
	return p.co.forEachPrimary(ctx, below, holdWrites)
}

// holdWrites is the primaryCall that makes a lease read-only.
func holdWrites(ctx context.Context, c dfsv1.ChunkClient, id dfs.ChunkID, version dfs.Version) error {
	_, err := c.Stat(ctx, holdRequest(id, version))
	return err
}

func holdRequest(id dfs.ChunkID, version dfs.Version) *dfsv1.ChunkStatRequest {
	return &dfsv1.ChunkStatRequest{Chunk: uint64(id), Version: uint64(version), Exact: true, HoldWrites: true}
}

// HoldWrites makes the primaries of a file's chunks ask the leader before their next mutations.
func (co *Coordinator) HoldWrites(ctx context.Context, inode dfs.InodeID) error {
	if err := co.Fleet.AwaitFormerLeases(ctx); err != nil { // until then the chunks in use are not known
		return err
	}
	files := map[dfs.ChunkID]dfs.InodeID{}
	for _, id := range co.Unsynced(inode) {
		if co.Fleet.Leases.MayOrder(id) {
			files[id] = inode
		}
	}
	return co.forEachPrimary(ctx, files, func(ctx context.Context, c dfsv1.ChunkClient, id dfs.ChunkID, version dfs.Version) error {
		req := holdRequest(id, version)
		req.SkipSync = true
		_, err := c.Stat(ctx, req)
		return err
	})
}

// Drained reports whether no chunk below the directory can be written. It is false if a file has
// been moved in since Drain. A true result lasts for as long as the caller keeps files from moving.
func (p *Pause) Drained() (bool, error) {
	p.co.pauses.mu.Lock()
	ids := slices.Collect(maps.Keys(p.writable))
	p.co.pauses.mu.Unlock()
	below, err := p.co.chunksBelow(p.dir, ids)
	return len(below) == 0, err
}

// pauseOf returns a pause that keeps a chunk of a file from being written. If there is none, the
// chunk counts as writable from now on.
func (co *Coordinator) pauseOf(id dfs.ChunkID, inode dfs.InodeID) (*Pause, error) {
	co.pauses.mu.Lock()
	defer co.pauses.mu.Unlock()
	if len(co.pauses.active) == 0 {
		return nil, nil
	}
	v, err := co.Meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	for _, p := range co.pauses.active {
		if below, err := v.IsBelow(inode, p.dir); below || err != nil {
			return p, err
		}
	}
	for _, p := range co.pauses.active {
		p.writable[id] = struct{}{}
	}
	return nil, nil
}
