package coder

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	dfsv1 "dfs/proto/dfs/v1"
)

// Encode replaces the replicas of a chunk by a stripe. ctx must end with the term. length is how
// much of its file lies in the chunk. It does nothing if the chunk is coded already. The error is
// an Obstacle, or ErrNotExist if the chunk is deleted. Any other error is temporary, and most
// often means that the chunk is being written. A failed attempt leaves the replicas as they are.
func (c *Coder) Encode(ctx context.Context, id dfs.ChunkID, length int64, goal Goal) error {
	if safe := c.Fleet.SafeMode(); safe.On {
		return dfserr.Errorf(dfserr.ErrSafeMode, "encode chunk %s: %s", id, safe)
	}
	r, err := c.Records.Chunk(id)
	if err != nil || r.Coded != nil {
		return err
	}
	survey := c.Survey(goal)
	if o := survey.Check(&r, length); o != 0 {
		return o
	}
	if err := c.checkReplicas(ctx, id, &r); err != nil {
		return err
	}
	spread := survey.layout(r.Copies()).Spread
	servers, full := c.placeStripe(id, goal, spread, fragmentBytes(length, goal.Code))
	if len(servers) < goal.Code.Fragments() {
		return ServersAway
	}
	if full {
		select {
		case c.reserveUse <- struct{}{}:
			defer func() { <-c.reserveUse }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	err = c.encode(ctx, id, &r, chunks.Layout{Servers: servers, Data: goal.Code.Data, PerRack: spread.PerRack, Class: goal.Class})
	switch {
	case errors.Is(err, dfserr.ErrNoSpace):
		return NoSpace
	case errors.Is(err, dfserr.ErrStateLost):
		return Layered
	}
	return err
}

// checkReplicas looks for the obstacles that only the replicas know, before anything is committed.
func (c *Coder) checkReplicas(ctx context.Context, id dfs.ChunkID, r *chunks.Record) error {
	if !c.repairs.Settled(id, r) {
		return Unsettled
	}
	if len(r.Pins) == 0 {
		return nil
	}
	state, err := c.Calls.StatWithin(ctx, chunkcalls.MeasureTimeout, r.Replicas[0], id)
	if err == nil && dfs.Index(state.GetLastVersion()) >= r.Pins[0] {
		return Layered
	}
	return err
}

// placeStripe chooses a server for each fragment, or for as many as it can. People turn coding on
// because their disks are full, so it takes full servers if it must, and then says so. Those decide
// for themselves whether their reserve has room.
func (c *Coder) placeStripe(id dfs.ChunkID, goal Goal, spread placement.Spread, size int64) (servers []dfs.ServerID, full bool) {
	req := placement.Request{Chunk: id, Replicas: goal.Code.Fragments(), PerMachine: spread.PerMachine, PerRack: spread.PerRack, NeedBytes: size, OnlyClass: true}
	servers = c.repairs.Choose(goal.Class, req)
	if len(servers) == req.Replicas {
		return servers, false
	}
	req.Replicas, req.Existing, req.NeedBytes = req.Replicas-len(servers), servers, 0
	return slices.Concat(servers, c.repairs.Choose(goal.Class, req)), true
}

// encode makes the three steps of the conversion, and then deletes the form that is not needed.
func (c *Coder) encode(ctx context.Context, id dfs.ChunkID, r *chunks.Record, l chunks.Layout) error {
	release, err := c.repairs.Spare(id, r.Replicas)
	if err != nil {
		return err
	}
	defer c.repairs.Changed(id) // if the encode was not abandoned here, the next scan finds it
	version, stripe, err := c.encodeSpared(ctx, id, r.Version, l)
	if err == nil {
		c.Encodes.Add(1)
		c.Log.Debug("chunk coded", "chunk", id.String(), "stripe", stripe.String())
		_ = c.repairs.ConfirmFragments(c.Context, stripe, l.Servers...) // a defect keeps the replicas
		release()
		c.dropStrays(ctx, id, version, r.Replicas)
		return nil
	}
	defer release()
	if stripe != 0 && c.Context.Err() == nil {
		c.discardStripe(c.Context, id, stripe, version, l.Servers)
		c.confirmIfCoded(id, stripe, version, r.Replicas)
	}
	return err
}

// confirmIfCoded follows an encode that has failed, and whose second commit may have been applied
// all the same. It then confirms the fragments, and leaves the former replicas to repair.
func (c *Coder) confirmIfCoded(id, stripe dfs.ChunkID, version dfs.Version, former []dfs.ServerID) {
	s, err := c.Records.Chunk(stripe)
	if err != nil || !s.Born {
		return
	}
	_ = c.repairs.ConfirmFragments(c.Context, stripe, s.Replicas...) // a defect keeps the replicas
	for _, server := range former {
		c.repairs.RecordStray(id, repairplan.Stray{Server: server, Version: version})
	}
}

// encodeSpared is the conversion itself. It returns the version and the stripe that its first
// commit has created, also after a later error.
func (c *Coder) encodeSpared(
	ctx context.Context, id dfs.ChunkID, expect dfs.Version, l chunks.Layout,
) (version dfs.Version, stripe dfs.ChunkID, err error) {
	targets := c.processes(l.Servers...)
	version, err = c.begin(ctx, id, &dfsv1.Command{Op: &dfsv1.Command_BeginEncode{BeginEncode: &dfsv1.BeginEncodeCommand{
		Chunk: uint64(id), ExpectVersion: uint64(expect), Servers: dfs.Recast[uint64](l.Servers),
		Data: uint32(l.Data), PerRack: uint32(l.PerRack), Class: l.Class,
	}}})
	if err != nil {
		return 0, 0, err
	}
	r, err := c.unchanged(id, version)
	if err != nil {
		return 0, 0, err
	}
	stripe = r.Encoding
	// The activation fences earlier writers, and its lease is read-only. A new writer must
	// therefore ask for a new version, which deletes the stripe.
	if _, _, err = c.configs.Activate(ctx, id); err == nil {
		_, err = c.unchanged(id, version)
	}
	if err != nil {
		return version, stripe, err
	}
	built, err := c.buildStripe(ctx, id, &r, l)
	if err != nil {
		return version, stripe, err
	}

	unlock, err := c.Locks.Lock(ctx, id)
	if err != nil {
		return version, stripe, err
	}
	defer unlock()
	if err := c.checkTargets(targets...); err != nil {
		return version, stripe, err
	}
	finish := &dfsv1.FinishEncodeCommand{Stripe: built, ExpectVersion: uint64(version)}
	if err = c.configs.Convert(id, r.Replicas, &dfsv1.Command{Op: &dfsv1.Command_FinishEncode{FinishEncode: finish}}); err == nil {
		c.Fleet.Leases.Forget(id) // the fragments are synced, and there is no primary any more
	}
	return version, stripe, err
}

// unchanged reads a record, and returns ErrStaleVersion unless it still has a version.
func (c *Coder) unchanged(id dfs.ChunkID, version dfs.Version) (chunks.Record, error) {
	r, err := c.Records.Chunk(id)
	if err == nil && r.Version != version {
		err = dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s has changed during its conversion", id)
	}
	return r, err
}

// buildStripe has the primary compute the stripe's checksums, and each target store its fragment.
func (c *Coder) buildStripe(ctx context.Context, id dfs.ChunkID, r *chunks.Record, l chunks.Layout) (*dfsv1.Stripe, error) {
	stripe, err := c.Calls.DescribeStripe(ctx, r.Replicas[0], &dfsv1.DescribeStripeRequest{
		Chunk: uint64(id), Version: uint64(r.Version), Stripe: uint64(r.Encoding), Data: uint32(l.Data), Parity: uint32(len(l.Servers) - l.Data),
	})
	switch {
	case errors.Is(err, dfserr.ErrUnsupported):
		return nil, Sparse
	case err != nil:
		return nil, err
	case dfs.ChunkID(stripe.GetChunk()) != id:
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "chunkserver %s has described another chunk than %s", r.Replicas[0], id)
	}
	g, ctx := errgroup.WithContext(ctx)
	for i, target := range l.Servers {
		g.Go(func() error {
			return c.Calls.BuildFragment(ctx, target, &dfsv1.BuildFragmentRequest{
				Stripe: stripe, Index: uint32(i), Version: uint64(r.Version), Replicas: c.Calls.Sources(id, target, sourcesOf(r, i, target)),
				Share: uint32(dfs.ShareMove),
			})
		})
	}
	return stripe, g.Wait()
}

// sourcesOf returns the replicas that compute a fragment for a target, the preferred one first.
// Those are the secondaries, so that two machines must agree on the stripe. The fragments take
// turns among them, except that a secondary computes its own.
func sourcesOf(r *chunks.Record, fragment int, target dfs.ServerID) []dfs.ServerID {
	secondaries := r.Replicas[1:]
	if len(secondaries) == 0 {
		return r.Replicas
	}
	first := fragment % len(secondaries)
	return records.Preferring(slices.Concat(secondaries[first:], secondaries[:first]), func(s dfs.ServerID) bool { return s == target })
}

// discardStripe abandons an encode that has failed, and deletes the fragments that it has stored.
// If a writer has abandoned the encode, some may have been stored after the stripe's garbage record
// was handled.
func (c *Coder) discardStripe(ctx context.Context, id, stripe dfs.ChunkID, version dfs.Version, servers []dfs.ServerID) {
	_, _ = c.renew(ctx, id, version) // it is refused if another new version has done the same
	if _, err := c.Records.Chunk(stripe); !records.IsGone(err) {
		return
	}
	for _, server := range servers {
		if c.Fleet.Alive(server) { // the stripe's garbage record covers failures
			_, _ = c.Calls.Delete(ctx, server, []chunkcalls.Item{{Chunk: stripe, Version: version}}, chunkcalls.DeleteNow)
		}
	}
}

// Abandon ends an encode that nothing is carrying out, such as one of the previous leader.
func (c *Coder) Abandon(ctx context.Context, id dfs.ChunkID) error {
	release, err := c.repairs.Spare(id, nil)
	if err != nil {
		return nil // the encode is in progress after all
	}
	defer release()
	r, err := c.Records.Chunk(id)
	if err == nil && r.Encoding != 0 {
		_, err = c.renew(ctx, id, r.Version)
	}
	return err
}
