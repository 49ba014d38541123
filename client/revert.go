package client

import (
	"cmp"
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Reverted describes a chunk that could not recover by itself, and what a revert did about it.
type Reverted struct {
	Index   int64 // in the file
	Chunk   ChunkID
	Taken   Remnant // the replica with which the chunk continues; if its Worth is "lost", the chunk has no data left
	Refusal string  // why the chunk was not reverted, and what to do; empty if it was
}

// RevertOptions configures Admin.RevertFile and Admin.RevertTree.
type RevertOptions struct {
	DryRun bool // only return what would happen to each chunk
}

// RevertFile accepts data loss in a file. Each chunk that waits for better replicas that will never
// return continues with its best surviving replica. Writes that only the lost replicas had are
// gone, so the file may be shorter, or contain older bytes or zeros. [Admin.Losses] lists it.
//
// The leader refuses a chunk while a better replica exists, or while that replica's chunkserver is
// not yet dead. RevertFile still reverts the others. It then returns the outcome of every chunk,
// and ErrRefused with the reason for the first that was refused. After a failure, calling it again
// continues where it stopped.
func (a Admin) RevertFile(ctx context.Context, path string, o RevertOptions) (all []Reverted, err error) {
	r, err := ref(ctx, path, false)
	var refused error
	for first, more := int64(0), true; more && err == nil; more = first > 0 {
		var reply *dfsv1.RevertReply
		reply, err = ask(ctx, a.c, dfsv1.MasterClient.Revert, &dfsv1.RevertRequest{Caller: a.c.caller, Ref: r, Plan: o.DryRun, First: first})
		for _, k := range reply.GetChunks() {
			all = append(all, revertedOf(k))
			refused = cmp.Or(refused, orRefusal(k, nil))
		}
		first = reply.GetNext()
	}
	return all, cmp.Or(pathErr("revert", path, err), explainedErr("revert", path, refused))
}

// RevertTree is RevertFile for all files below a directory. It calls each with the outcome of every
// chunk that needs a revert, and the path of its file relative to dir. An error from each stops it.
// A refusal does not: RevertTree returns the first one at the end, as ErrRefused.
//
// It examines only the chunks that the leader has reason to doubt, whereas RevertFile asks the
// chunkservers about every chunk. It follows no symbolic links below dir, and enters no snapshots.
func (a Admin) RevertTree(ctx context.Context, dir string, o RevertOptions, each func(path string, k Reverted) error) error {
	r, err := ref(ctx, dir, false)
	if err != nil {
		return pathErr("revert", dir, err)
	}
	var refused error
	for cursor, more := []byte(nil), true; more; more = len(cursor) > 0 {
		reply, err := ask(ctx, a.c, dfsv1.MasterClient.Revert, &dfsv1.RevertRequest{Caller: a.c.caller, Ref: r, Plan: o.DryRun, Tree: true, Cursor: cursor})
		if err != nil {
			return pathErr("revert", dir, err)
		}
		for _, k := range reply.GetChunks() {
			if err := each(string(k.GetPath()), revertedOf(k)); err != nil {
				return err
			}
			refused = cmp.Or(refused, orRefusal(k, nil))
		}
		cursor, refused = reply.GetCursor(), cmp.Or(orRefusal(reply, nil), refused)
	}
	return explainedErr("revert", dir, refused)
}

func revertedOf(k *dfsv1.RevertReply_Chunk) Reverted {
	return Reverted{Index: k.GetIndex(), Chunk: dfs.ChunkID(k.GetChunk()), Taken: remnantOf(k.GetTaken()), Refusal: k.GetRefusal()}
}

// GiveUpOptions configures Admin.GiveUpChunk.
type GiveUpOptions struct {
	DryRun bool // only check that the chunk can be given up, and return the awaited chunkservers
}

// GiveUpChunk accepts the loss of a chunk that only snapshots need, and of which no replica can be
// read. The cluster stops waiting for it, and deletes any replica that returns. Reading that part
// of the snapshots fails with ErrSnapshotLost, and the rest of them stays readable. awaited are the
// chunkservers that may still have a replica, because they are dead or lack a disk. The error is
// ErrRefused if the chunk may yet recover or a file has it, and ErrNotExist for an unknown chunk.
// Repeating the call is harmless.
func (a Admin) GiveUpChunk(ctx context.Context, chunk ChunkID, o GiveUpOptions) (awaited []Remnant, err error) {
	if chunk == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "no chunk has the id 0")
	}
	reply, err := ask(ctx, a.c, dfsv1.MasterClient.Revert, &dfsv1.RevertRequest{Caller: a.c.caller, GiveUp: uint64(chunk), Plan: o.DryRun})
	for _, k := range reply.GetChunks() {
		err = orRefusal(k, err)
		for _, r := range k.GetAwaited() {
			awaited = append(awaited, remnantOf(r))
		}
	}
	return awaited, err
}
