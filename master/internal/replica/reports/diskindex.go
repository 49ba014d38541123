package reports

import (
	"context"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/replicaenv"
	dfsv1 "dfs/proto/dfs/v1"
)

// Chunkservers periodically write the master's index to each of their disks, and the leader commits
// that they have (NotedCommand). A disk that returns with a lower index has missed writes: it was
// not mounted, is a copy, or comes from an image. The disks are written before the commit, so that
// a crash in between makes no disk look stale. Each of these commands advances the index, so there
// is a new index to write even if programs only overwrite and sync.

// diskIndexInterval is how often the disk indexes are committed, and diskIndexBatch bounds the
// servers in one command.
const (
	diskIndexInterval = 20 * time.Second
	diskIndexBatch    = 1024
)

// diskIndexes holds the disk indexes that chunkservers have reported since the last commit.
type diskIndexes struct {
	mu      sync.Mutex
	pending map[dfs.ServerID]dfs.Index // guarded by mu
}

func (d *diskIndexes) record(server dfs.ServerID, index dfs.Index) {
	if index == 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pending == nil {
		d.pending = map[dfs.ServerID]dfs.Index{}
	}
	d.pending[server] = index
}

// command removes a batch of pending indexes and returns it as a command, or nil if there are none.
func (d *diskIndexes) command() *dfsv1.NotedCommand {
	d.mu.Lock()
	defer d.mu.Unlock()
	cmd := &dfsv1.NotedCommand{}
	for id, index := range d.pending {
		if len(cmd.Notes) == diskIndexBatch {
			break
		}
		cmd.Notes = append(cmd.Notes, &dfsv1.NotedCommand_Note{Server: uint64(id), Index: uint64(index)})
		delete(d.pending, id)
	}
	if len(cmd.Notes) == 0 {
		return nil
	}
	return cmd
}

func (rc *Receiver) diskIndexLoop(ctx context.Context) {
	for range replicaenv.Ticks(ctx, diskIndexInterval) {
		for cmd := rc.diskIndexes.command(); cmd != nil; cmd = rc.diskIndexes.command() {
			if _, err := rc.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Noted{Noted: cmd}}); err != nil {
				rc.Log.Debug("cannot commit the indexes that chunkservers have recorded", "error", err)
				break
			}
		}
	}
}
