package restore

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	"dfs/master/chunks"
	"dfs/master/internal/state/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newScratch(t *testing.T) *Scratch {
	t.Helper()
	s, err := NewScratch(t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s
}

// TestReportsMergeIntoTheTable passes random reports of several blocks through the scratch file.
func TestReportsMergeIntoTheTable(t *testing.T) {
	const chunks = 5 * rowsPerBlock
	scratch, rng := newScratch(t), rand.New(rand.NewPCG(1, 2))
	lists, want := map[dfs.ServerID]chunkList{1: {}}, map[dfs.ChunkID]rebuild.Found{}
	for server := dfs.ServerID(1 << 60); server < 1<<60+9; server++ {
		var ids []uint64
		for id := dfs.ChunkID(5); id < chunks; id++ {
			if rng.IntN(3) == 0 {
				f := rebuild.Found{Length: rng.Int64N(64 << 20), Written: id%2 == 0, Stale: id%3 == 0, Replicas: append(want[id].Replicas, server)}
				if id%7 == 0 {
					f.Joining, f.WrittenAt, f.TruncatedAt = f.Replicas[:1], dfs.Version(id), dfs.Version(rng.Uint64())
				}
				ids, want[id] = append(ids, uint64(id)), f
			}
		}
		var l chunkList
		must(t, errors.Join(l.add(scratch, ids[:100]), l.add(scratch, nil), l.add(scratch, ids[100:])))
		lists[server] = l
		if err := l.add(scratch, ids[len(ids)-1:]); !errors.Is(err, dfserr.ErrInvalid) {
			t.Errorf("a repeated id: %v", err)
		}
	}
	m, err := newMerge(scratch, lists)
	must(t, err)
	if last := slices.Max(slices.Collect(maps.Keys(want))); m.last != last {
		t.Errorf("the last chunk is %d, want %d", m.last, last)
	}
	found := newTable(scratch)
	for _, limit := range []dfs.ChunkID{0, 1000, m.last} {
		must(t, m.upTo(limit, func(h chunkHolders) error {
			f := want[h.chunk]
			f.Replicas = h.servers
			return found.add(h.chunk, f)
		}))
	}
	must(t, found.flush())
	for range 2 {
		for id := range dfs.ChunkID(chunks + 5) {
			got, ok, err := found.find(id)
			if f, exists := want[id]; err != nil || ok != exists || !reflect.DeepEqual(got, f) {
				t.Fatalf("chunk %d: got %+v, %v, want %+v", id, got, err, f)
			}
		}
	}
	if size := scratch.size.Load(); size > 30*chunks {
		t.Errorf("%d chunks take %d bytes", chunks, size)
	}
	_, err = scratch.file.WriteAt([]byte("damage"), found.blocks[0].offset)
	must(t, err)
	if _, _, err := found.find(100); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Errorf("a damaged block: %v", err)
	}
}

func TestTableKeepsStripes(t *testing.T) {
	want := rebuild.Found{Replicas: []dfs.ServerID{7, dfs.NoServer(1), 9}, Length: 5000, Written: true, WrittenAt: 11, TruncatedAt: 12}
	want.Stripe = &chunks.Stripe{
		ID: 13 | dfs.StripeBit, Code: dfs.Code{Data: 2, Parity: 1}, FragmentBytes: 4096, StateBytes: 14, CRCs: []uint32{1, 1 << 31, 3},
		Length: 5000, Last: chunks.Mutation{Version: 11, Seq: 15}, TruncateVersion: 12, Newest: 16,
	}
	found := newTable(newScratch(t))
	must(t, errors.Join(found.add(1, want), found.add(2, want), found.flush()))
	if got, _, err := found.find(2); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestStripesShareTheCounterOfChunks(t *testing.T) {
	scratch := newScratch(t)
	for _, ids := range [][]uint64{{9, 5 | 1<<63}, {5, 9 | 1<<63}} {
		var l chunkList
		must(t, l.add(scratch, ids))
		if m, err := newMerge(scratch, map[dfs.ServerID]chunkList{1: l}); err != nil || m.highest != 9 {
			t.Errorf("%x: %+v, %v", ids, m, err)
		}
	}
}

// statServer has a replica of each chunk whose id is not a multiple of 10. Its first call fails.
type statServer struct {
	dfsv1.UnimplementedChunkServer
	id    dfs.ServerID
	most  int // answers per batch; 0 is a release without batches
	calls atomic.Int64
}

func (s *statServer) state(chunk uint64) *dfsv1.ReplicaState {
	if chunk%10 == 0 {
		return &dfsv1.ReplicaState{}
	}
	return &dfsv1.ReplicaState{Chunk: chunk, Server: uint64(s.id), Version: 1}
}

func (s *statServer) Stat(_ context.Context, r *dfsv1.ChunkStatRequest) (*dfsv1.ChunkStatReply, error) {
	if s.calls.Add(1) == 1 {
		return nil, dfserr.ErrBusy
	}
	if r.GetChunk()%10 == 0 {
		return nil, dfserr.ErrNotExist
	}
	return &dfsv1.ChunkStatReply{Replica: s.state(r.GetChunk())}, nil
}

func (s *statServer) StatReplicas(_ context.Context, r *dfsv1.StatReplicasRequest) (*dfsv1.StatReplicasReply, error) {
	if s.calls.Add(1) == 1 {
		return nil, dfserr.ErrBusy
	}
	reply := &dfsv1.StatReplicasReply{}
	for _, chunk := range r.GetChunks()[:min(s.most, len(r.GetChunks()))] {
		reply.Replicas = append(reply.Replicas, s.state(chunk))
	}
	return reply, nil
}

func TestAskInBatches(t *testing.T) {
	const chunks = 1000
	for name, c := range map[string]struct{ most, maxCalls int }{
		"whole batches":      {statBatch, chunks/statBatch + 3},
		"a slow disk":        {7, chunks/7 + 7},
		"an earlier release": {0, chunks + 1},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				network, server := memnet.New(), &statServer{id: 5, most: c.most}
				desc := dfsv1.Chunk_ServiceDesc
				desc.Methods = slices.DeleteFunc(slices.Clone(desc.Methods), func(m grpc.MethodDesc) bool {
					return c.most == 0 && m.MethodName == "StatReplicas"
				})
				lis, err := network.Host("cs").Listen(t.Context(), ":1")
				must(t, err)
				srv := rpc.NewServer(rpc.ServerOptions{})
				srv.RegisterService(&desc, server)
				rpc.RegisterCalls(srv, rpc.ServerOptions{}, rpc.CallService{Desc: &desc, Impl: server})
				served := make(chan error, 1)
				go func() { served <- srv.Serve(lis) }()
				defer func() { srv.Stop(); <-served }()
				pool := rpc.NewPool(network.Host("master"), rpc.PoolOptions{})
				defer pool.Close()

				states, err := inventoryOf(pool, server.id, lis.Addr().String()).ask(t.Context(), heldBy(server.id, chunks))
				must(t, err)
				for i, got := range states {
					if id := uint64(i + 1); id%10 == 0 && len(got) != 0 || id%10 != 0 && (len(got) != 1 || got[0].GetChunk() != id) {
						t.Fatalf("chunk %d: %v", id, got)
					}
				}
				if n := server.calls.Load(); len(states) != chunks || n > int64(c.maxCalls) {
					t.Errorf("%d answers took %d calls", len(states), n)
				}
			})
		})
	}
}

func inventoryOf(pool *rpc.Pool, id dfs.ServerID, addr string) *Inventory {
	return &Inventory{
		cfg:     Config{Pool: pool, Log: hclog.NewNullLogger()},
		servers: map[dfs.ServerID]*server{id: {witness: witness{Server: rebuild.Server{ID: id, Addr: addr}}}},
	}
}

// heldBy returns the chunks from 1 to n, each with a replica on one server.
func heldBy(server dfs.ServerID, n dfs.ChunkID) (round []chunkHolders) {
	for id := range n {
		round = append(round, chunkHolders{id + 1, []dfs.ServerID{server}})
	}
	return round
}
