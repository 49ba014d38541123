package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	statParallel = 256 // concurrent Stat calls
	statBatch    = 4096
	statTimeout  = 10 * time.Second // for one call
)

// Take waits for all chunkservers, queries each replica, and returns the plan for the new state.
func (s *Inventory) Take(ctx context.Context) (*fsm.Restoration, error) {
	it, err := s.await(ctx)
	if err != nil {
		return nil, err
	}
	var known []dfs.ChunkID
	if err := fsm.BackupChunks(s.cfg.Backup, func(id dfs.ChunkID) error {
		known = append(known, id)
		return nil
	}); err != nil {
		return nil, err
	}
	r := &fsm.Restoration{}
	r.ChooseNumbers(max(s.cfg.Index, it.highestIndex), s.nextInode, max(s.nextChunk, it.last()+1), time.Now())
	r.Backup = s.cfg.Index
	found := table{sets: map[string]uint32{}}
	saidAt := time.Now()
	for batch := it.next(statBatch); len(batch) > 0; batch = it.next(statBatch) {
		batch = slices.DeleteFunc(batch, func(h chunkHolders) bool {
			_, ok := slices.BinarySearch(known, h.chunk)
			return !ok && h.chunk < s.nextChunk // it was deleted before the backup was made
		})
		states, err := s.ask(ctx, batch)
		if err != nil {
			return nil, err
		}
		for i, h := range batch {
			if len(states[i]) == 0 {
				continue
			}
			if h.chunk < s.nextChunk {
				found.add(h.chunk, fsm.Newest(states[i]))
			} else if !slices.ContainsFunc(states[i], (*dfsv1.ReplicaState).GetDiscarded) { // otherwise it was deleted after the backup
				r.Unknown = append(r.Unknown, fsm.UnknownChunk{ID: h.chunk, Found: fsm.Newest(states[i])})
			}
		}
		if time.Since(saidAt) > remindEvery {
			saidAt = time.Now()
			s.cfg.Log.Info("comparing replicas with the backup", "chunks", len(found.ids), "total", len(known))
		}
	}
	r.Find = found.find
	s.mu.Lock()
	for id, sv := range s.servers {
		if !s.inBackup[id] {
			r.Servers = append(r.Servers, sv.Server)
		}
	}
	s.mu.Unlock()
	s.cfg.Log.Info("chunkserver inventory finished", "chunks_in_backup", len(known),
		"without_replicas", len(known)-len(found.ids), "not_in_backup", len(r.Unknown))
	return r, nil
}

// chunkHolders is a chunk and the servers that have a replica of it.
type chunkHolders struct {
	chunk   dfs.ChunkID
	servers []dfs.ServerID
}

// merge merges the sorted chunk reports of all servers.
type merge struct {
	servers      []dfs.ServerID
	lists        [][]dfs.ChunkID
	highestIndex dfs.Index // highest master index that any of the servers has seen
}

// last returns the greatest id in any list.
func (m *merge) last() (last dfs.ChunkID) {
	for _, l := range m.lists {
		if len(l) > 0 {
			last = max(last, l[len(l)-1])
		}
	}
	return last
}

func (s *Inventory) listsLocked() *merge {
	m := &merge{highestIndex: s.highestIndex}
	for id, sv := range s.servers {
		m.servers, m.lists = append(m.servers, id), append(m.lists, sv.chunks)
	}
	return m
}

// next returns up to n chunks, in ascending order.
func (m *merge) next(n int) (batch []chunkHolders) {
	for len(batch) < n {
		least, any := dfs.ChunkID(0), false
		for _, l := range m.lists {
			if len(l) > 0 && (!any || l[0] < least) {
				least, any = l[0], true
			}
		}
		if !any {
			return batch
		}
		h := chunkHolders{chunk: least}
		for i, l := range m.lists {
			if len(l) > 0 && l[0] == least {
				h.servers = append(h.servers, m.servers[i])
				m.lists[i] = l[1:]
			}
		}
		slices.Sort(h.servers)
		batch = append(batch, h)
	}
	return batch
}

// ask returns the states of all replicas of some chunks. It waits for servers that do not answer.
func (s *Inventory) ask(ctx context.Context, batch []chunkHolders) ([][]*dfsv1.ReplicaState, error) {
	states := make([][]*dfsv1.ReplicaState, len(batch))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(statParallel)
	for i, h := range batch {
		states[i] = make([]*dfsv1.ReplicaState, len(h.servers))
		for j, server := range h.servers {
			g.Go(func() (err error) {
				states[i][j], err = s.state(ctx, server, h.chunk)
				return err
			})
		}
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	for i := range states {
		// Version 0 marks a replica that is entirely corrupt.
		states[i] = slices.DeleteFunc(states[i], func(r *dfsv1.ReplicaState) bool { return r.GetVersion() == 0 })
	}
	return states, nil
}

// state queries a server for its replica until it answers. It returns nil if there is no usable
// one.
func (s *Inventory) state(ctx context.Context, id dfs.ServerID, chunk dfs.ChunkID) (*dfsv1.ReplicaState, error) {
	pause := rpc.Backoff{First: 50 * time.Millisecond, Last: time.Second}
	tellAt := time.Now().Add(remindEvery)
	for {
		reply, err := s.stat(ctx, id, chunk)
		switch {
		case err == nil:
			return reply.GetReplica(), nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case errors.Is(err, dfserr.ErrNotExist), errors.Is(err, dfserr.ErrCorrupt), errors.Is(err, dfserr.ErrDiskFailed):
			return nil, nil
		}
		if time.Now().After(tellAt) {
			tellAt = time.Now().Add(remindEvery)
			s.cfg.Log.Warn("restore is waiting for a chunkserver that has a replica",
				"server", id.String(), "chunk", chunk.String(), "error", err)
		}
		if err := pause.Wait(ctx); err != nil {
			return nil, err
		}
	}
}

func (s *Inventory) stat(ctx context.Context, id dfs.ServerID, chunk dfs.ChunkID) (*dfsv1.ChunkStatReply, error) {
	s.mu.Lock()
	addr := s.servers[id].Addr
	s.mu.Unlock()
	conn, err := s.cfg.Pool.GetCalls(addr, id)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, statTimeout)
	defer cancel()
	return dfsv1.NewChunkClient(conn).Stat(ctx, &dfsv1.ChunkStatRequest{Chunk: uint64(chunk)})
}

// table stores the findings for many chunks compactly, by sharing the few distinct sets of servers.
type table struct {
	ids  []dfs.ChunkID // ascending
	rows []row
	sets map[string]uint32
	list []fsm.Found // by set; only the server fields are filled
}

type row struct {
	length     int64
	truncation dfs.Version
	set        uint32
	written    bool
	old        bool
}

func (t *table) add(id dfs.ChunkID, f fsm.Found) {
	key := fmt.Sprint(f.Replicas, f.Joining)
	set, ok := t.sets[key]
	if !ok {
		set = uint32(len(t.list))
		t.sets[key] = set
		t.list = append(t.list, fsm.Found{Replicas: f.Replicas, Joining: f.Joining})
	}
	t.ids, t.rows = append(t.ids, id), append(t.rows, row{f.Length, f.TruncatedAt, set, f.Written, f.Stale})
}

func (t *table) find(id dfs.ChunkID) (fsm.Found, bool) {
	i, ok := slices.BinarySearch(t.ids, id)
	if !ok {
		return fsm.Found{}, false
	}
	f := t.list[t.rows[i].set]
	r := t.rows[i]
	f.Length, f.TruncatedAt, f.Written, f.Stale = r.length, r.truncation, r.written, r.old
	return f, true
}
