package coder

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
)

// This file decides when a decode may give up the blocks that too few fragments have.

// maxLostBytes is the most that a decode gives up without an administrator. More points to a fault
// of a whole disk, which may pass.
const maxLostBytes = dfs.MiB

// errTooMuchLost ends a decode for which waiting does not help.
var errTooMuchLost = dfserr.Errorf(dfserr.ErrCorrupt, "too much of the chunk is lost; 'dfs admin fsck' says what to do")

// Salvage replaces a stripe that has lost blocks by an equal former replica, or else decodes it.
// accepted means that an administrator gives up all that the live servers cannot supply. Errors are
// those of Decode.
func (c *Coder) Salvage(ctx context.Context, id dfs.ChunkID, accepted bool) error {
	var passing error
	for _, s := range c.repairs.StraysOf(id) {
		if err := c.Rescue(ctx, id, s.Server); err == nil {
			return nil
		} else if c.mayRescueLater(s.Server, err) {
			passing = fmt.Errorf("chunkserver %s may have an intact replica: %w", s.Server, err)
		}
	}
	r, err := c.Records.Chunk(id)
	if err := cmp.Or(err, passing); err != nil {
		return err
	}
	return c.awaitDecode(ctx, id, r.Class, accepted)
}

// mayRescueLater reports whether the error of a rescue leaves open that the replica is usable.
func (c *Coder) mayRescueLater(server dfs.ServerID, err error) bool {
	switch dfserr.Sentinel(err) {
	case dfserr.ErrNoReplica, dfserr.ErrNotExist, dfserr.ErrCorrupt, dfserr.ErrDiskFailed:
		return false
	}
	s, known := c.Fleet.Lookup(server)
	return known && s.State != cluster.Dead
}

// isAccepted reports whether an administrator has ordered the decode in progress.
func (c *Coder) isAccepted(id dfs.ChunkID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.decodes[id].accepted
}

// allowedLoss returns how many bytes the decode in progress may give up, and which servers. By
// itself it gives up nothing while a stray, a failed disk or an absent one may have the bytes, and
// never a whole fragment. The chunkservers give up a block only after all other servers of the
// stripe have answered.
func (c *Coder) allowedLoss(id dfs.ChunkID, r *chunks.Record) (bytes int64, servers []uint64) {
	states := c.Fleet.States()
	if c.isAccepted(id) {
		for _, id := range r.Coded.Servers {
			if s, known := states[id]; !known || s.State == cluster.Dead {
				servers = append(servers, uint64(id))
			}
		}
		return r.Coded.Length + dfs.BlockSize, servers
	}
	for _, s := range states {
		if s.State != cluster.Dead && (s.State != cluster.Live || !s.Reported) { // its strays are unknown
			return 0, nil
		}
		if slices.Contains(r.Coded.Servers, s.ID) && (s.FailedDisks > 0 || c.repairs.MayReturn(r.Coded.ID, s.ID)) { // a cable may be at fault
			return 0, nil
		}
	}
	if len(c.repairs.StraysOf(id))+len(c.repairs.StraysOf(r.Coded.ID)) > 0 {
		return 0, nil
	}
	return min(maxLostBytes, r.Coded.FragmentBytes/2), nil
}
