package fsm

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file applies the commands of erasure coding. None of them changes an inode, so they affect
// neither quotas nor cache leases nor the differences between snapshots.

func (o op) dispatchStripe() error {
	if !o.t.rules.policies {
		return dfserr.Errorf(dfserr.ErrUnsupported, "some masters do not support erasure coding: upgrade them")
	}
	switch c := o.cmd.GetOp().(type) {
	case *dfsv1.Command_Renew:
		return chunks.RenewFrom(o.t, o.chunkEnv(), dfs.ChunkID(c.Renew.GetChunk()), dfs.Version(c.Renew.GetExpectVersion()))
	case *dfsv1.Command_BeginEncode:
		return o.beginEncode(c.BeginEncode)
	case *dfsv1.Command_FinishEncode:
		s := c.FinishEncode.GetStripe()
		return chunks.FinishEncode(o.t, o.chunkEnv(), dfs.ChunkID(s.GetChunk()), dfs.Version(c.FinishEncode.GetExpectVersion()), schema.StripeOf(s))
	case *dfsv1.Command_FinishDecode:
		r, env := c.FinishDecode, o.chunkEnv()
		env.Supersedes = o.t.rules.supersedes
		return chunks.FinishDecode(o.t, env,
			dfs.ChunkID(r.GetChunk()), dfs.Version(r.GetExpectVersion()), schema.ServerIDs(r.GetReplicas()), r.GetClass())
	}
	r := o.cmd.GetFinishRebuild()
	return chunks.FinishRebuild(o.t, o.chunkEnv(),
		dfs.ChunkID(r.GetStripe()), dfs.Version(r.GetExpectVersion()), int(r.GetIndex()), dfs.ServerID(r.GetServer()))
}

// beginEncode refuses a file that is open for writing. Coding it would be safe, but its writer
// would soon undo the work.
func (o op) beginEncode(r *dfsv1.BeginEncodeCommand) error {
	id := dfs.ChunkID(r.GetChunk())
	rec, _, err := o.t.Chunk(id)
	if err != nil {
		return err
	}
	if rec.Inode == 0 && !o.t.rules.codeOwnerless {
		return dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id)
	}
	n, _, err := o.t.Inode(rec.Inode)
	if err != nil {
		return err
	}
	if n.TailOpen {
		return dfserr.Errorf(dfserr.ErrBusy, "encode chunk %s: its file is open for writing", id)
	}
	return chunks.BeginEncode(o.t, o.chunkEnv(), id, dfs.Version(r.GetExpectVersion()), chunks.Layout{
		Servers: schema.ServerIDs(r.GetServers()), Data: int(r.GetData()), PerRack: int(r.GetPerRack()), Class: r.GetClass(),
	})
}

// hasStripes reports whether deleting a chunk may also delete a stripe, which changes more keys.
func (t *txn) hasStripes() bool {
	totals, _ := t.ChunkTotals() // fail has kept any error, which stops the replica
	return totals.Stripes > 0
}
