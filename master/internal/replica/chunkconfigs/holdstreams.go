package chunkconfigs

import (
	"context"
	"maps"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// A stream can be a chunk ahead of each of many disks. If it went on during SyncBelow, it would be
// as far ahead again when the pause begins, and all writers would wait for those disks.

// streamHold is how long SyncBelow holds streams. A backlog is written sooner, and one chunk whose
// disk hangs must not slow down all other writers.
const streamHold = time.Second

// holdStreams makes AwaitSyncBelow wait for the files below a directory, until release is called or
// streamHold has passed.
func (co *Coordinator) holdStreams(dir dfs.InodeID) (release func()) {
	hold, release := context.WithTimeout(context.Background(), streamHold)
	co.pauses.mu.Lock()
	defer co.pauses.mu.Unlock()
	if co.pauses.syncing == nil {
		co.pauses.syncing = map[<-chan struct{}]dfs.InodeID{}
	}
	co.pauses.syncing[hold.Done()] = dir
	context.AfterFunc(hold, func() {
		co.pauses.mu.Lock()
		defer co.pauses.mu.Unlock()
		delete(co.pauses.syncing, hold.Done())
	})
	return release
}

// AwaitSyncBelow briefly waits for a SyncBelow that covers a file. It is for a file that is about
// to get another chunk.
func (co *Coordinator) AwaitSyncBelow(ctx context.Context, inode dfs.InodeID) error {
	over := co.syncAbove(inode)
	if over == nil {
		return nil
	}
	async.BeforeWait(ctx)
	select {
	case <-over:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// syncAbove returns the channel of a SyncBelow that covers a file, or nil. Only the length of a
// pause depends on it, so it ignores errors.
func (co *Coordinator) syncAbove(inode dfs.InodeID) <-chan struct{} {
	co.pauses.mu.Lock()
	syncing := maps.Clone(co.pauses.syncing)
	co.pauses.mu.Unlock()
	if len(syncing) == 0 {
		return nil
	}
	v, err := co.Meta.View()
	if err != nil {
		return nil
	}
	defer v.Close()
	for over, dir := range syncing {
		if below, _ := v.IsBelow(inode, dir); below {
			return over
		}
	}
	return nil
}
