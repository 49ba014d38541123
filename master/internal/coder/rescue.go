package coder

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	dfsv1 "dfs/proto/dfs/v1"
)

// Rescue replaces a stripe that has lost too many fragments by a replica that a server has kept
// from before the encode, most often because it was away then. It does so only if that replica is
// intact and has the very mutations from which the stripe was made, so nothing is lost.
func (c *Coder) Rescue(ctx context.Context, id dfs.ChunkID, server dfs.ServerID) error {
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
	if err == nil && equalsStripe(state, &r.Coded.Stripe) { // only then is it worth reading
		state, err = c.Calls.Verify(ctx, server, id, false)
	}
	if err != nil {
		return err
	}
	if !equalsStripe(state, &r.Coded.Stripe) {
		return dfserr.Errorf(dfserr.ErrNoReplica, "the replica of chunk %s on server %s is damaged, or older than its stripe", id, server)
	}
	if r.Version, err = c.renew(ctx, id, r.Version); err != nil {
		return err
	}
	// On a server of release 0.5.0 the replica gets a new version only with its activation.
	if err := c.Calls.RenewReplica(ctx, server, id, r.Version); err != nil && !errors.Is(err, dfserr.ErrUnsupported) {
		return err
	}
	if err = c.checkTargets(holder...); err == nil {
		err = c.finishDecode(ctx, id, &r, []dfs.ServerID{server}, r.Class)
	}
	if err == nil {
		c.Log.Warn("a coded chunk had lost too many fragments, and continues with a former replica", "chunk", id.String(), "server", server.String())
		c.repairs.Replaced(r.Coded.ID, r.Coded.Servers...)
		c.repairs.Changed(r.Coded.ID)
		c.repairs.Changed(id)
	}
	return err
}

// equalsStripe reports whether a replica is usable, and ends with the same mutation as the log from
// which a stripe was made.
func equalsStripe(state *dfsv1.ReplicaState, s *chunks.Stripe) bool {
	last := chunks.Mutation{Version: dfs.Version(state.GetLastVersion()), Seq: dfs.Seq(state.GetSeq())}
	return state.GetState() == "valid" && !state.GetDiscarded() && !state.GetDiskFailed() && last == s.Last && state.GetLength() == s.Length
}
