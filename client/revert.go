package client

import (
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Reverted describes a chunk that could not recover by itself, and what Revert did about it.
type Reverted struct {
	Index   int64 // in the file
	Chunk   dfs.ChunkID
	Taken   Remnant // the replica with which the chunk continues
	Refusal string  // why the chunk was not reverted, and what to do; empty if it was
}

// Revert accepts data loss in a file. Each chunk that waits for better replicas that will never
// return continues with its best surviving replica. Writes that only the lost replicas had are
// gone, so the file may contain older bytes. Other chunks are not affected. Revert refuses a chunk
// while a better replica exists, or while that replica's chunkserver is not yet dead. With plan, it
// is a dry run. After a failure, calling it again continues where it stopped.
func (c *Client) Revert(ctx context.Context, path string, plan bool) (all []Reverted, err error) {
	r, err := ref(ctx, path, false)
	for first, more := int64(0), true; more && err == nil; more = first > 0 {
		var reply *dfsv1.RevertReply
		reply, err = ask(ctx, c, dfsv1.MasterClient.Revert, &dfsv1.RevertRequest{Caller: c.caller, Ref: r, Plan: plan, First: first})
		for _, k := range reply.GetChunks() {
			all = append(all, Reverted{Index: k.GetIndex(), Chunk: dfs.ChunkID(k.GetChunk()), Taken: remnantOf(k.GetTaken()), Refusal: k.GetRefusal()})
		}
		first = reply.GetNext()
	}
	return all, pathErr("revert", path, err)
}

// GiveUp accepts the loss of a chunk that only snapshots need, and of which no replica can be read.
// The cluster stops waiting for it, and deletes any replica that returns. Reading that part of the
// snapshots fails with ErrSnapshotLost, and the rest of them stays readable. awaited are the dead
// chunkservers that may still have a replica. If the leader does not give the chunk up, refusal
// says why and what to do. With plan, it is a dry run. The error is ErrNotExist for an unknown
// chunk; repeating the call is harmless.
func (c *Client) GiveUp(ctx context.Context, chunk ChunkID, plan bool) (awaited []Remnant, refusal string, err error) {
	if chunk == 0 {
		return nil, "", dfserr.Errorf(dfserr.ErrInvalid, "no chunk has the id 0")
	}
	if err := c.requireLevelOf(ctx, dfs.LevelGiveUp, "orders to give up a chunk"); err != nil {
		return nil, "", err
	}
	reply, err := ask(ctx, c, dfsv1.MasterClient.Revert, &dfsv1.RevertRequest{Caller: c.caller, GiveUp: uint64(chunk), Plan: plan})
	for _, k := range reply.GetChunks() {
		refusal = k.GetRefusal()
		for _, r := range k.GetAwaited() {
			awaited = append(awaited, remnantOf(r))
		}
	}
	return awaited, refusal, err
}
