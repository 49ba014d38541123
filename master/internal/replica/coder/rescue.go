package coder

import (
	"context"
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/state/flaw"
	dfsv1 "dfs/proto/dfs/v1"
)

// Rescue replaces a stripe that has lost too many fragments by a server's stray replica, if that
// is intact and nothing is lost by it. Either the server has kept it from before the encode, and it
// has the very mutations from which the stripe was made. Or a restore has missed it, and it has
// later ones (checkNewest).
func (c *Coder) Rescue(ctx context.Context, id dfs.ChunkID, server dfs.ServerID) error {
	return c.rescue(ctx, id, server, false)
}

// Revert is Rescue for an administrator who accepts any replica of which Covers approves.
func (c *Coder) Revert(ctx context.Context, id dfs.ChunkID, server dfs.ServerID) error {
	return c.rescue(ctx, id, server, true)
}

func (c *Coder) rescue(ctx context.Context, id dfs.ChunkID, server dfs.ServerID, revert bool) error {
	release, err := c.repairs.Spare(id, []dfs.ServerID{server})
	if err != nil {
		return err
	}
	defer release()
	r, err := c.Records.Chunk(id)
	if err != nil || r.Coded == nil {
		return err
	}
	holder := c.processes(server)
	state, err := c.Calls.Stat(ctx, server, id)
	if err == nil && !revert {
		err = c.checkNewest(ctx, id, r.Coded, state)
	}
	if err == nil && Covers(state, &r.Coded.Stripe) { // only then is it worth reading
		state, err = c.Calls.Verify(ctx, server, id, false)
	}
	if err != nil {
		return err
	}
	if !Covers(state, &r.Coded.Stripe) {
		return dfserr.Errorf(dfserr.ErrNoReplica, "the replica of chunk %s on server %s is damaged, or older than its stripe", id, server)
	}
	if r.Version, err = c.renew(ctx, id, r.Version); err != nil {
		return err
	}
	if err := c.Calls.RenewReplica(ctx, server, id, r.Version); err != nil {
		return err
	}
	_ = c.markFormer(ctx, &r) // the stripe has lost too many fragments to insist
	if err = c.checkTargets(holder...); err == nil {
		err = c.finishDecode(ctx, id, &r, []dfs.ServerID{server}, r.Class)
	}
	if err == nil {
		c.Log.Warn("a coded chunk had lost too many fragments, and continues with a former replica", "chunk", id.String(), "server", server.String())
		c.repairs.Replaced(r.Coded.ID, r.Coded.Servers...)
		c.repairs.Changed(r.Coded.ID)
		c.repairs.Changed(id)
	}
	if err == nil && lastOf(state) != r.Coded.Last {
		err = c.recordWrite(ctx, id)
	}
	return err
}

// recordWrite renews the date of a chunk that a snapshot holds, as a write does. Diffs and mirrors
// then notice that its bytes have changed.
func (c *Coder) recordWrite(ctx context.Context, id dfs.ChunkID) error {
	_, err := c.begin(ctx, id, &dfsv1.Command{Op: &dfsv1.Command_Keep{Keep: &dfsv1.KeepCommand{Chunk: uint64(id)}}})
	if records.IsGone(err) || errors.Is(err, dfserr.ErrReadOnly) { // only snapshots have it, or a mirror protects it
		return nil
	}
	return err
}

// Covers reports whether a replica is usable, and has at least the mutations of the log from which
// a stripe was made.
func Covers(state *dfsv1.ReplicaState, s *chunks.Stripe) bool {
	return !flaw.Any(state, flaw.NotValid|flaw.Discarded|flaw.ReadOnly) && !lastOf(state).Before(s.Last)
}

func lastOf(state *dfsv1.ReplicaState) chunks.Mutation {
	return chunks.Mutation{Version: dfs.Version(state.GetLastVersion()), Seq: dfs.Seq(state.GetSeq())}
}

// checkNewest returns an error unless a stray has the last acknowledged state of a coded chunk.
//
// A mutation that the stripe lacks was never acknowledged if it is from before the encode. If it is
// from afterwards, a restore has brought the stripe's record back. Any absent server may then have
// a still later one. The stray must also fit the file's length and snapshots, which only a restore
// can adjust. A replica from before the encode is no more current than a withheld stripe.
func (c *Coder) checkNewest(ctx context.Context, id dfs.ChunkID, s *chunks.Coding, state *dfsv1.ReplicaState) error {
	stripe, err := c.Records.Chunk(s.ID)
	if err != nil {
		return err
	}
	last, encodedAt := lastOf(state), dfs.Version(stripe.Birth)
	fits := last == s.Last
	if last.Version > encodedAt || s.Withheld() {
		absent := func(sv cluster.Server) bool { return sv.State != cluster.Live || !sv.Reported }
		later := last.Version > encodedAt || fits && dfs.Version(state.GetVersion()) > encodedAt
		fits = later && !slices.ContainsFunc(c.Fleet.Servers(), absent) && !flaw.Any(state, flaw.Stale) &&
			len(state.GetPins()) == 0 && dfs.Version(state.GetCutVersion()) == s.TruncateVersion
	}
	fits = fits && state.GetLength() == s.Length
	for _, stray := range c.repairs.StraysOf(id) {
		if !fits || last == s.Last && !c.Fleet.Alive(stray.Server) {
			continue
		}
		other, err := c.Calls.Stat(ctx, stray.Server, id)
		if err != nil && !records.IsGone(err) && last != s.Last {
			return err
		}
		fits = lastOf(other).Version <= encodedAt || !last.Before(lastOf(other))
	}
	if !fits {
		return dfserr.Errorf(dfserr.ErrNoReplica, "the replica of chunk %s on server %s may not have its last state", id, dfs.ServerID(state.GetServer()))
	}
	return nil
}
