package testcluster

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests of what administrators do with the chunkservers that have fragments.

func TestDrainAndForgetWithStripes(t *testing.T) {
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		f := w.create(3 * codedChunkSize)
		w.code(f)
		l, admin := w.layout(f), w.c.Admin()
		w.must(second(admin.DrainChunkserver(w.ctx, l.id(0), client.DrainOptions{})))
		w.awaitGone(f, l.servers[0])
		w.settle()
		if _, err := admin.DrainChunkserver(w.ctx, l.id(1), client.DrainOptions{}); !isRefusal(err, "the code of \"/d1/f\" needs 6") {
			w.t.Errorf("drain of one of six servers: %v", err)
		}

		w.cl.kills(w.ctx, w.t, l.servers[1])
		time.Sleep(2 * codedDeadAfter)
		forget := func() error { return admin.RemoveChunkserver(w.ctx, l.id(1), client.RemoveChunkserverOptions{}) }
		if err := forget(); !isRefusal(err, "as the files have replicas or fragments") {
			w.t.Errorf("forget of a server whose fragments have no other place: %v", err)
		}
		w.must(admin.CancelDrain(w.ctx, l.id(0)))
		w.settle()
		w.must(forget())
		w.verifyWithout(f, 2, 3)
	})
}

// The target of a rebuild whose reply was lost kept the fragment until its next restart.
func TestFailedRebuildLeavesNoFragment(t *testing.T) {
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		l, admin := w.layout(w.coded()), w.c.Admin()
		w.setFault(func(_ context.Context, method string, _ int) rpc.Fault {
			return rpc.Fault{DropReply: method == "BuildFragment"}
		})
		before := w.count("BuildFragment")
		w.must(second(admin.DrainChunkserver(w.ctx, l.id(0), client.DrainOptions{})))
		time.Sleep(5 * time.Second)
		w.must(admin.CancelDrain(w.ctx, l.id(0)))
		if w.count("BuildFragment") == before {
			w.t.Fatal("the drain has ordered no rebuild")
		}
		w.settle()
	})
}

func TestRebalanceWithStripes(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		const late = 6
		w.cl.kills(w.ctx, w.t, late)
		time.Sleep(2 * codedDeadAfter)
		f := w.create(8 * codedChunkSize)
		w.code(f)
		w.settle()
		for server := range w.cl.Chunkservers() {
			w.disk(server).SetCapacity(16 * dfs.MiB)
		}
		w.cl.starts(w.ctx, w.t, late)
		time.Sleep(5 * time.Second)
		built := w.count("BuildFragment")
		plan, err := w.c.Admin().Rebalance(w.ctx, client.RebalanceOptions{})
		w.must(err)
		r := reportWhen(w.ctx, w.t, w.c, "rebalanced", func(r *client.ClusterReport) bool { return r.Rebalance != nil && !r.Rebalance.Running })
		w.settle()
		moved := int64(len(replicaFiles(w.t, w.disk(late))))
		if n := int64(w.count("BuildFragment") - built); moved < 4 || moved != plan.Replicas || moved != r.Rebalance.Moved || n != moved {
			w.t.Errorf("the new server has %d fragments after %d rebuilds; planned %d, reported %d", moved, n, plan.Replicas, r.Rebalance.Moved)
		}
		w.verifyWithout(f, 0, 1)
	})
}

// A new machine takes the id of one of exactly six servers, unless that has a fragment which cannot
// be rebuilt.
func TestReplaceWithStripes(t *testing.T) {
	var successor *join.Membership
	victim := -1
	cfg := Config{Chunkservers: 6, Certificates: true, Chunkserver: func(i int, c *chunkserver.Config) {
		if i == victim && successor != nil {
			c.Identity = successor.Holder
		}
	}}
	withCodedCluster(t, cfg, func(w *codedCluster) {
		f := w.coded()
		w.settle()
		l := w.layout(f)
		victim = l.servers[0]
		text, err := w.c.Admin().CreateJoinToken(w.ctx, client.TokenOptions{Role: string(auth.Chunkserver), Life: time.Hour, Joins: 1})
		w.must(err)
		token, err := auth.ParseToken(text)
		w.must(err)
		key, err := join.KeptKey(filepath.Join(w.cl.cfg.Dir, "successor.key"))
		w.must(err)
		replace := func() (err error) {
			successor, _, err = key.Replace(w.ctx, w.cl.network(ChunkserverHost(victim)), w.cl.Masters(), token, l.id(0).String())
			return err
		}
		w.cl.kills(w.ctx, w.t, l.pick(0, 1, 2)...)
		time.Sleep(2 * codedDeadAfter)
		if err := replace(); err == nil || !strings.Contains(err.Error(), "too few fragments") {
			w.t.Fatalf("replace while three fragments are lost: %v", err)
		}
		w.cl.starts(w.ctx, w.t, l.pick(1, 2)...)
		w.await("the replacement", replace)
		w.cl.disks[victim] = vfstest.NewCrashable()
		w.cl.starts(w.ctx, w.t, victim)
		w.settle()
		w.verifyWithout(f, 1, 2)
	})
}

func TestGiveUpCodedChunk(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		f := w.coded()
		w.settle()
		l := w.layout(f)
		w.must(second(w.c.CreateSnapshot(w.ctx, f.dir, "s")))
		w.remove(f)
		giveUp := func(id dfs.ChunkID) error { return second(w.c.Admin().GiveUpChunk(w.ctx, id, client.GiveUpOptions{})) }
		refused := func(id dfs.ChunkID, want string) {
			w.t.Helper()
			if err := giveUp(id); !isRefusal(err, want) {
				w.t.Fatalf("got %v, want a refusal with %q", err, want)
			}
		}
		chunk := dfs.ChunkID(l.GetChunk())
		refused(l.log, "whose chunk is "+chunk.String())
		refused(chunk, "enough of its fragments are available")
		w.cl.kills(w.ctx, w.t, l.pick(0, 1, 2)...)
		time.Sleep(codedDeadAfter / 2)
		refused(chunk, "Start it again")
		time.Sleep(11 * time.Minute)
		w.must(giveUp(chunk))
		for fragment := range 3 {
			w.must(w.c.Admin().RemoveChunkserver(w.ctx, l.id(fragment), client.RemoveChunkserverOptions{}))
		}
		if _, err := w.c.ReadFile(w.ctx, f.dir+"/.snapshot/s/f"); err == nil {
			w.t.Error("a chunk that was given up can be read")
		}
		w.settle()
	})
}

// Replicas in three racks survive the loss of two, which no 4+2 stripe does.
func TestStripesInRacks(t *testing.T) {
	const racks = 3
	cfg := Config{Chunkservers: 9, Chunkserver: func(i int, c *chunkserver.Config) { c.Rack = fmt.Sprint("rack", i%racks) }}
	withCodedCluster(t, cfg, func(w *codedCluster) {
		f := w.create(codedLength)
		if err := w.c.Admin().SetPolicy(w.ctx, f.dir, w.policy); !isRefusal(err, "--less-redundancy") {
			w.t.Errorf("a code that survives fewer racks: %v", err)
		}
		w.policy.LessRedundancy = true
		w.code(f)
		w.settle()
		spread := func() error {
			var perRack [racks]int
			for _, server := range w.layout(f).servers {
				perRack[server%racks]++
			}
			if slices.Max(perRack[:]) > 2 {
				return fmt.Errorf("the racks have %v fragments", perRack)
			}
			return nil
		}
		w.must(spread())

		lost := w.layout(f).servers[0]
		w.cl.kills(w.ctx, w.t, lost)
		w.awaitGone(f, lost)
		w.must(spread())

		rack := []int{lost % racks, lost%racks + racks, lost%racks + 2*racks}
		w.cl.kills(w.ctx, w.t, rack...)
		w.verify(f.path, f.want)
		for _, server := range rack { // redundancy comes before the limit for racks
			w.awaitGone(f, server)
		}
		w.cl.starts(w.ctx, w.t, rack...)
		w.await("the fragments to return", spread)
		w.settle()
	})
}
