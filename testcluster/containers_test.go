package testcluster

import (
	"fmt"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/internal/suite"
	"dfs/master"
)

// Tests of chunkservers that have addresses of their own, but share a kernel.

// withKernels runs a scenario on a cluster whose chunkservers report the given boot ids, as they
// are at each start.
func withKernels(t *testing.T, ids []string, scenario func(*codedCluster)) {
	suite.Long(t)
	withCodedCluster(t, Config{
		Chunkservers: len(ids),
		Chunkserver:  func(i int, c *chunkserver.Config) { c.Machine = ids[i] },
		Master:       func(c *master.Config) { c.MinCodedBytes = simMinCoded },
	}, scenario)
}

// restartAll restarts the chunkservers one at a time.
func (w *codedCluster) restartAll() {
	for i := range w.cl.Chunkservers() {
		w.cl.kills(w.ctx, w.t, i)
		w.cl.starts(w.ctx, w.t, i)
	}
}

// Containers counted as machines, so that their host got all replicas of some chunks.
func TestContainersAreOneMachine(t *testing.T) {
	withKernels(t, []string{"x", "x", "x", "y"}, func(w *codedCluster) {
		for range 60 {
			w.create(simMinCoded)
		}
		w.awaitHealth("2 chunkservers or 1 machine")
		w.survives([]int{0, 1, 2})
	})
}

func TestClusterTurnsOutToBeOneMachine(t *testing.T) {
	ids := make([]string, 7)
	withKernels(t, ids, func(w *codedCluster) {
		w.smallCoded(2)
		w.create(simMinCoded)
		for i := range ids {
			ids[i] = "x"
		}
		w.restartAll()
		w.awaitHealth("2 chunkservers, but not of a machine")
		for _, f := range w.files {
			w.must(w.overwrite(f, 0))
			w.verify(f.path, f.want)
		}
		w.smallCoded(1)
	})
}

// Chunks kept a code that the loss of one machine could destroy.
func TestUnfitCodeIsDecoded(t *testing.T) {
	ids := make([]string, 6)
	withKernels(t, ids, func(w *codedCluster) {
		w.smallCoded(2)
		w.must(second(w.c.CreateSnapshot(w.ctx, "/", "s")))
		w.remove(w.files[0])
		for i := range ids {
			ids[i] = fmt.Sprint(i / 3)
		}
		w.restartAll()
		w.awaitHealth("2 chunkservers or 1 machine")
		w.survives([]int{0, 1, 2})
	})
}

// A code that fits only lacks a machine for a while.
func TestOutageDecodesNothing(t *testing.T) {
	withKernels(t, []string{"x", "x", "x", "y", "y", "y", "z", "z", "z"}, func(w *codedCluster) {
		f := w.create(2 * simMinCoded)
		w.code(f)
		w.cl.kills(w.ctx, w.t, 0, 1, 2)
		if time.Sleep(20 * time.Minute); w.layout(f).GetStripe() == nil {
			w.t.Error("the chunk was decoded")
		}
	})
}
