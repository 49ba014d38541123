package chunkio

import (
	"errors"
	"slices"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// A probe must use the chunkserver's id if the server authenticates with it. With any other id the
// handshake fails, which says nothing about whether the server is alive.
func TestProbe(t *testing.T) {
	ca, err := auth.NewCA(1, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	member := func(role auth.Role, name string) *auth.Holder {
		h, err := ca.Admit(auth.Identity{Cluster: 1, Role: role, ID: name, Admission: 1}, time.Now(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	const id = dfs.ServerID(0xaa)
	server, ws1 := member(auth.Chunkserver, id.String()), member(auth.Client, "ws1")
	options := rpc.ServerOptions{TLS: server.Server(), Guard: auth.NewGuard(server, false)}
	s := rpc.NewServer(options)
	rpc.RegisterCalls(s, options, rpc.CallService{Desc: &dfsv1.Chunk_ServiceDesc, Impl: dfsv1.UnimplementedChunkServer{}})
	lis, err := rpc.TCP().Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	pool := rpc.NewPool(nil, rpc.PoolOptions{TLS: ws1.Client})
	x := New(Config{Pool: pool})
	defer func() {
		x.Close()
		pool.Close()
		s.Stop()
		<-done
	}()
	x.recordAddr(Replica{Server: id, Addr: lis.Addr().String()})
	if err := x.probe(t.Context(), id); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("want the server's own answer, got: %v", err)
	}
}

// TestOrder: reads try the local chunkserver first, then those in its rack, and unhealthy ones
// last.
func TestOrder(t *testing.T) {
	replicas := func(racks ...string) (list []Replica) {
		for i, rack := range racks {
			list = append(list, Replica{Server: dfs.ServerID(i + 1), Addr: "there", Rack: rack, Alive: true})
		}
		return list
	}
	for _, c := range []struct {
		name  string
		near  dfs.ServerID
		rack  string
		racks []string
		dead  int // which replica; 0: none
		want  []dfs.ServerID
	}{
		{"own machine, own rack, another", 3, "a", []string{"b", "a", "a"}, 0, []dfs.ServerID{3, 2, 1}},
		{"none on the own machine", 9, "a", []string{"b", "a"}, 0, []dfs.ServerID{2, 1}},
		{"own machine in an unknown rack", 2, "", []string{"a", "b"}, 0, []dfs.ServerID{2, 1}},
		{"own rack does not answer", 9, "a", []string{"b", "a"}, 2, []dfs.ServerID{1, 2}},
		{"own machine does not answer", 1, "a", []string{"a", "b"}, 1, []dfs.ServerID{2, 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			pool := rpc.NewPool(nil, rpc.PoolOptions{})
			defer pool.Close()
			x := New(Config{Pool: pool, Near: func() (dfs.ServerID, string) { return c.near, c.rack }})
			defer x.Close()
			for chunk := range dfs.ChunkID(20) { // each begins with another replica
				l := &Location{Chunk: chunk, Replicas: replicas(c.racks...)}
				if c.dead > 0 {
					l.Replicas[c.dead-1].Alive = false
				}
				var got []dfs.ServerID
				for _, r := range x.order(l, 0, 0) {
					got = append(got, r.Server)
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("chunk %d: %v, want %v", chunk, got, c.want)
				}
			}
		})
	}
}
