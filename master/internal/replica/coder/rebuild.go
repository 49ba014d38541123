package coder

import (
	"context"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Rebuild has target store one fragment of a stripe that has the given version, and records it as
// that fragment's server. The target may be the present one, whose copy is lost or damaged. After
// an error the target may have a stray, which the caller must record.
func (c *Coder) Rebuild(ctx context.Context, stripe dfs.ChunkID, expect dfs.Version, index int, target dfs.ServerID, share dfs.Share) error {
	s, err := c.unchanged(stripe, expect)
	if err != nil {
		return err
	}
	r, err := c.Records.Chunk(s.Fragments.Chunk)
	if err == nil && r.Coded != nil && r.Coded.Withheld() {
		err = c.checkCurrent(ctx, s.Fragments.Chunk, r.Coded)
	}
	if err != nil {
		return err
	}
	return c.rebuild(ctx, stripe, &s, index, target, share)
}

// rebuild is Rebuild for the stripe's record s, even if the stripe is withheld.
func (c *Coder) rebuild(ctx context.Context, stripe dfs.ChunkID, s *chunks.Record, index int, target dfs.ServerID, share dfs.Share) error {
	id := s.Fragments.Chunk
	r, err := c.Records.Chunk(id)
	if err != nil {
		return err
	}
	release, err := c.repairs.Spare(stripe, []dfs.ServerID{s.Replicas[index], target})
	if err != nil {
		return err
	}
	process := c.processes(target)[0]
	version, err := c.renew(ctx, stripe, s.Version)
	if err != nil {
		release()
		return err
	}
	// The stripe still existed at that commit, so it is the one in r.
	err = c.Calls.BuildFragment(ctx, target, &dfsv1.BuildFragmentRequest{
		Stripe: schema.StripeProto(id, &r.Coded.Stripe), Index: uint32(index), Version: uint64(version),
		Fragments: c.Calls.Sources(stripe, target, s.Replicas), Share: uint32(share),
	})
	if err == nil {
		err = c.finishRebuild(ctx, id, s.Replicas[index], process, &dfsv1.FinishRebuildCommand{
			Stripe: uint64(stripe), ExpectVersion: uint64(version), Index: uint32(index), Server: uint64(target),
		})
		// The commit may have been applied even after an error. A defect keeps the former copy.
		_ = c.repairs.ConfirmFragments(c.Context, stripe, target)
	}
	if err == nil {
		c.Rebuilds.Add(1)
	}
	if release(); err == nil {
		c.dropStrays(ctx, stripe, version, s.Replicas[index:index+1])
	}
	return err
}

// finishRebuild makes the second commit of a rebuild for a chunk. It fences the former server even
// if that has lost its fragment, because it could go on answering from those of the others.
func (c *Coder) finishRebuild(ctx context.Context, id dfs.ChunkID, former dfs.ServerID, target fleet.Process, cmd *dfsv1.FinishRebuildCommand) error {
	stripe := dfs.ChunkID(cmd.GetStripe())
	for _, locked := range []dfs.ChunkID{id, stripe} {
		unlock, err := c.Locks.Lock(ctx, locked)
		if err != nil {
			return err
		}
		defer unlock()
	}
	if err := c.checkTargets(target); err != nil {
		return err
	}
	var leaving []dfs.ServerID
	if former != target.Server {
		leaving = []dfs.ServerID{former}
	}
	err := c.configs.Convert(id, leaving, &dfsv1.Command{Op: &dfsv1.Command_FinishRebuild{FinishRebuild: cmd}})
	if err == nil {
		c.repairs.Replaced(stripe, former, target.Server)
	}
	return err
}
