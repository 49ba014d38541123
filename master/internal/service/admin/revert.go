package admin

import (
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/replica/replicas"
	dfsv1 "dfs/proto/dfs/v1"
)

// revertFor is how long one call works before it returns its results and leaves the rest to the
// next.
const revertFor = 5 * time.Second

// Revert accepts data loss: it rolls a file's chunks back to their best surviving replicas, where
// no better one will return. It can also give up a chunk of which nothing is left.
func (a *Service) Revert(ctx context.Context, r *dfsv1.RevertRequest) (*dfsv1.RevertReply, error) {
	if r.GetGiveUp() != 0 {
		return a.giveUp(ctx, r)
	}
	if r.GetTree() {
		return a.revertTree(ctx, r)
	}
	type place struct {
		index int64
		chunk dfs.ChunkID
	}
	var places []place
	v, err := a.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	tree, caller, ref, _, err := viewOf(v, r.GetCaller(), r.GetRef()) // a chunk without an owner has a path only in a snapshot
	if err != nil {
		v.Close()
		return nil, err
	}
	id, n, err := tree.Resolve(fsm.CallerOf(caller), fsm.RefOf(ref))
	switch {
	case err != nil:
	case n.IsDir():
		err = dfserr.Errorf(dfserr.ErrIsDir, "revert")
	case n.IsRegular():
		err = tree.FileChunks(id, r.GetFirst(), func(index int64, chunk dfs.ChunkID) bool {
			places = append(places, place{index, chunk})
			return true
		})
	}
	v.Close()
	if err != nil {
		return nil, err
	}
	reply, began := &dfsv1.RevertReply{}, time.Now()
	for _, p := range places {
		if time.Since(began) > revertFor {
			reply.Next = p.index
			break
		}
		c, err := a.revertChunk(ctx, p.chunk, p.index, replicas.RevertOptions{Plan: r.GetPlan(), Named: true})
		if err != nil && len(reply.GetChunks()) > 0 { // report the finished chunks first
			reply.Next = p.index
			break
		}
		if err != nil {
			return nil, err
		}
		if c != nil {
			reply.Chunks = append(reply.Chunks, c)
		}
	}
	return reply, nil
}

// revertChunk returns nil if a chunk needs no revert.
func (a *Service) revertChunk(ctx context.Context, id dfs.ChunkID, index int64, o replicas.RevertOptions) (*dfsv1.RevertReply_Chunk, error) {
	v, err := a.View()
	if err != nil {
		return nil, err
	}
	inCopy, err := v.InCopy(id)
	if v.Close(); err != nil {
		return nil, err
	}
	o.Plan = o.Plan || inCopy
	taken, refusal, err := a.cfg.Replicas.Revert(ctx, id, o)
	if err != nil || taken == nil && refusal == "" {
		return nil, err
	}
	if inCopy { // A promotion would take the result for the source's bytes.
		taken, refusal = nil, "the file is in a mirror's copy, which 'dfs mirror run --checksum' repairs"
	}
	c := &dfsv1.RevertReply_Chunk{Index: index, Chunk: uint64(id), Refusal: refusal}
	if taken != nil {
		c.Taken = remnant(*taken)
	}
	return c, nil
}

func (a *Service) giveUp(ctx context.Context, r *dfsv1.RevertRequest) (*dfsv1.RevertReply, error) {
	if _, err := a.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	awaited, refusal, err := a.cfg.Replicas.GiveUp(ctx, dfs.ChunkID(r.GetGiveUp()), r.GetPlan())
	if err != nil {
		return nil, err
	}
	c := &dfsv1.RevertReply_Chunk{Chunk: r.GetGiveUp(), Refusal: refusal}
	for _, m := range awaited {
		c.Awaited = append(c.Awaited, remnant(m))
	}
	return &dfsv1.RevertReply{Chunks: []*dfsv1.RevertReply_Chunk{c}}, nil
}
