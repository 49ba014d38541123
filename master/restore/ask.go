package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	statParallel = 256              // concurrent calls
	statBatch    = 256              // replicas in one call
	statTimeout  = 10 * time.Second // for one call
)

// question asks a server about its replica of a chunk.
type question struct {
	chunk  dfs.ChunkID
	answer **dfsv1.ReplicaState
}

// ask returns the states of all usable replicas of some chunks. It waits for servers that do not
// answer.
func (inv *Inventory) ask(ctx context.Context, round []chunkHolders) ([][]*dfsv1.ReplicaState, error) {
	states := make([][]*dfsv1.ReplicaState, len(round))
	questions := map[dfs.ServerID][]question{}
	for i, h := range round {
		states[i] = make([]*dfsv1.ReplicaState, len(h.servers))
		for j, server := range h.servers {
			questions[server] = append(questions[server], question{h.chunk, &states[i][j]})
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(statParallel)
	for len(questions) > 0 { // one batch of each server in turn, so that all their disks work
		for server, list := range questions {
			n := min(len(list), statBatch)
			g.Go(func() error { return inv.askServer(ctx, server, list[:n]) })
			if questions[server] = list[n:]; n == len(list) {
				delete(questions, server)
			}
		}
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	for i := range states {
		// Version 0 marks a replica that is missing or entirely corrupt.
		states[i] = slices.DeleteFunc(states[i], func(r *dfsv1.ReplicaState) bool { return r.GetVersion() == 0 })
	}
	return states, nil
}

// askServer calls a server until it has answered all questions.
func (inv *Inventory) askServer(ctx context.Context, id dfs.ServerID, questions []question) error {
	pause := rpc.Backoff{First: 50 * time.Millisecond, Last: time.Second}
	tellAt := time.Now().Add(remindEvery)
	for len(questions) > 0 {
		answers, err := inv.stat(ctx, id, questions)
		if err == nil {
			for i, state := range answers {
				*questions[i].answer = state
			}
			questions = questions[len(answers):]
			continue
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if time.Now().After(tellAt) {
			tellAt = time.Now().Add(remindEvery)
			inv.cfg.Log.Warn("restore is waiting for a chunkserver that has a replica",
				"server", id.String(), "chunk", questions[0].chunk.String(), "error", err)
		}
		if err := pause.Wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// stat returns the answers to the first questions, at least one. If the server does not answer a
// batch, for whatever reason, stat asks about one replica.
func (inv *Inventory) stat(ctx context.Context, id dfs.ServerID, questions []question) ([]*dfsv1.ReplicaState, error) {
	inv.mu.Lock()
	addr := inv.servers[id].Addr
	inv.mu.Unlock()
	conn, err := inv.cfg.Pool.GetCalls(addr, id)
	if err != nil {
		return nil, err
	}
	c := dfsv1.NewChunkClient(conn)
	if answers, err := statMany(ctx, c, questions); err == nil {
		return answers, nil
	}
	ctx, cancel := context.WithTimeout(ctx, statTimeout)
	defer cancel()
	reply, err := c.Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(questions[0].chunk)})
	if errors.Is(err, dfserr.ErrNotExist) || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrDiskFailed) {
		err = nil // the server has no usable replica
	}
	return []*dfsv1.ReplicaState{reply.GetReplica()}, err
}

func statMany(ctx context.Context, c dfsv1.ChunkClient, questions []question) ([]*dfsv1.ReplicaState, error) {
	req := &dfsv1.StatReplicasRequest{Chunks: make([]uint64, len(questions))}
	for i, q := range questions {
		req.Chunks[i] = uint64(q.chunk)
	}
	ctx, cancel := context.WithTimeout(ctx, statTimeout)
	defer cancel()
	reply, err := c.StatReplicas(ctx, req)
	if n := len(reply.GetReplicas()); err == nil && (n == 0 || n > len(questions)) {
		err = dfserr.Errorf(dfserr.ErrInvalid, "%d answers about %d replicas", n, len(questions))
	}
	return reply.GetReplicas(), err
}
