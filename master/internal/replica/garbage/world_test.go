package garbage

import (
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicaenv"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

const deadAfter = 4 * garbageRetry

// world is a running Remover with three servers, and a chunk on the first two. It also takes the
// place of the repairer.
type world struct {
	*replicatest.Cluster
	t  *testing.T
	rm *Remover
	id dfs.ChunkID

	copying, keeps bool // the repairer's answers

	mu       sync.Mutex
	strays   []repairplan.Stray // guarded by mu
	replaced []dfs.ServerID     // guarded by mu
}

func run(t *testing.T, name string, scenario func(w *world)) {
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			w := &world{t: t, Cluster: replicatest.New(t, func(c *replicaenv.Config) { c.InitialSettings.DeadAfter = deadAfter })}
			w.AddServers(3)
			w.id = w.AddChunk(1, 2)
			w.start()
			scenario(w)
		})
	})
}

// start starts the Remover of the current term.
func (w *world) start() {
	w.rm = New(w.Env, w)
	w.rm.Start()
	w.Sleep(time.Millisecond) // the steps of a test then fall between two passes
}

func (w *world) Copying(dfs.ChunkID, dfs.ServerID) bool                    { return w.copying }
func (w *world) KeepsStray(dfs.ChunkID, dfs.ServerID, *chunks.Record) bool { return w.keeps }

func (w *world) RecordStray(_ dfs.ChunkID, stray repairplan.Stray) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.strays = append(w.strays, stray)
}

func (w *world) Replaced(_ dfs.ChunkID, servers ...dfs.ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.replaced = append(w.replaced, servers...)
}

// fate is what has happened to a replica.
type fate string

const (
	untouched fate = "untouched"
	fenced    fate = "fenced"
	discarded fate = "discarded"
	deleted   fate = "deleted"
)

func (w *world) expectFate(id dfs.ChunkID, want fate, servers ...dfs.ServerID) {
	w.t.Helper()
	for _, server := range servers {
		got := untouched
		switch r := w.Server(server).Replica(id); {
		case r == nil:
			got = deleted
		case r.GetDiscarded():
			got = discarded
		case w.Server(server).Fenced(id) != 0:
			got = fenced
		}
		if got != want {
			w.t.Errorf("the replica of chunk %s on server %d is %s, want %s", id, server, got, want)
		}
	}
}

func expectList[T comparable](w *world, what string, got []T, want ...T) {
	w.t.Helper()
	if !slices.Equal(got, want) {
		w.t.Errorf("%s are %v, want %v", what, got, want)
	}
}

// expectOffers checks the number of chunks in each order to a server to delete lazily.
func (w *world) expectOffers(server dfs.ServerID, want ...int) {
	w.t.Helper()
	var got []int
	for _, call := range w.Server(server).Seen("Discard") {
		got = append(got, len(call.Request.(*dfsv1.DeleteReplicasRequest).GetItems()))
	}
	expectList(w, "the sizes of the offers", got, want...)
}
