package testcluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/join"
	"dfs/internal/onclient/health"
	"dfs/internal/suite"
	"dfs/master"
)

// withLayout runs a scenario on a watched cluster that codes small files. A chunkserver follows the
// layout as it is at its start.
func withLayout(t *testing.T, y *layout, scenario func(*codedCluster)) {
	suite.Long(t)
	withWatchedCluster(t, Config{
		Chunkservers: y.servers, route: routeToMachines,
		Chunkserver: func(i int, c *chunkserver.Config) { y.configure(i, c) },
		Master:      func(c *master.Config) { c.MinCodedBytes, c.PartialScans = simMinCoded, true },
	}, func(w *codedCluster, _ *invariants) { scenario(w) })
}

// smallCoded adds n coded files.
func (w *codedCluster) smallCoded(n int) {
	for range n {
		w.code(w.create(2 * simMinCoded))
	}
}

func (w *codedCluster) setRepairRate(rate string) {
	w.must(w.c.Admin().SetSettings(w.ctx, map[string]string{"repair_rate": rate}))
}

// awaitHealth waits until the line of health has all the texts.
func (w *codedCluster) awaitHealth(texts ...string) {
	w.t.Helper()
	w.await("health", func() error {
		r, err := w.c.Admin().ClusterReport(w.ctx)
		w.must(err)
		line := health.Judge(r, nil, time.Now()).String()
		if slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(line, s) }) {
			return fmt.Errorf("%q lacks one of %q", line, texts)
		}
		return nil
	})
}

// survives stops servers, and reads all files.
func (w *codedCluster) survives(servers []int) {
	w.t.Helper()
	w.cl.kills(w.ctx, w.t, servers...)
	time.Sleep(time.Second)
	totals, err := w.c.Admin().Fsck(w.ctx, "/", client.FsckOptions{}, func(client.Finding) error { return nil })
	if w.must(err); totals.MissingChunks > 0 {
		w.t.Fatalf("without the servers %v, %d of %d chunks are unreadable", servers, totals.MissingChunks, totals.Chunks)
	}
	for _, f := range w.files {
		w.verify(f.path, f.want)
	}
	w.cl.starts(w.ctx, w.t, servers...)
}

// The leader deleted the fragments of a rack that had returned, and only then copied them back.
func TestRackReturnsAfterRepair(t *testing.T) {
	y := layout{servers: 9, machines: 9, racks: 3}
	withLayout(t, &y, func(w *codedCluster) {
		w.policy.LessRedundancy = true
		w.smallCoded(24)
		var before [][]int
		for _, f := range w.files {
			before = append(before, w.layout(f).servers)
		}
		w.cl.kills(w.ctx, w.t, y.domainOf(0)...)
		time.Sleep(2 * codedDeadAfter)
		w.await("the repair", w.checkRepaired)
		w.setRepairRate(slowestRepair)
		w.cl.starts(w.ctx, w.t, y.domainOf(0)...)
		time.Sleep(5 * time.Second)
		for i, f := range w.files {
			if now := w.layout(f).servers; !slices.Equal(now, before[i]) {
				w.t.Errorf("%s was on %v, and is on %v", f.path, before[i], now)
			}
		}
		w.survives(y.domainOf(1))
		w.settle()
		w.awaitHealth("survives the loss of 2 chunkservers, 2 machines or 1 rack")
	})
}

// A machine with three of seven chunkservers got three fragments of 4+2.
func TestMachineIsAFailureDomain(t *testing.T) {
	y := layout{servers: 7, machines: 3}
	withLayout(t, &y, func(w *codedCluster) {
		w.smallCoded(20)
		for machine := range y.machines {
			w.survives(y.domainOf(machine))
		}
		w.awaitHealth("survives the loss of 2 chunkservers or 1 machine")
		w.setPolicy(w.files[0])
		trees, err := w.c.Admin().PolicyStatus(w.ctx, w.files[0].dir)
		if w.must(err); fmt.Sprint(trees[0].Margin) != "2 chunkservers or 1 machine" {
			w.t.Errorf("the status has the margin %v", trees[0].Margin)
		}
	})
}

// The data is placed as by a release that knows no machines.
func TestMisplacedDataMoves(t *testing.T) {
	y := layout{servers: 7}
	withLayout(t, &y, func(w *codedCluster) {
		w.smallCoded(10)
		for range 10 {
			w.create(simMinCoded)
		}
		w.setRepairRate(slowestRepair)
		y.machines = 3
		for i := range y.servers {
			w.cl.kills(w.ctx, w.t, i)
			w.cl.starts(w.ctx, w.t, i)
		}
		w.awaitHealth("on one machine", "2 chunkservers, but not of a machine")
		var named int64
		totals, err := w.c.Admin().Fsck(w.ctx, "/", client.FsckOptions{ListMisplaced: true}, func(f client.Finding) error {
			if f.Problem == client.Misplaced && f.Margin.Machines < 2 {
				named++
			}
			return nil
		})
		if w.must(err); named != totals.Misplaced || totals.MisplacedCoded == 0 || totals.MisplacedCoded == named {
			w.t.Errorf("fsck names %d chunks, and counts %+v", named, totals)
		}
		w.setRepairRate("0")
		w.must(awaitSpread(w.ctx, w.c))
		w.settle()
		w.awaitHealth("2 chunkservers or 1 machine")
		w.survives(y.domainOf(0))
	})
}

// New chunks share a machine only while they must.
func TestWritesWithTooFewMachines(t *testing.T) {
	y := layout{servers: 7, machines: 3}
	withLayout(t, &y, func(w *codedCluster) {
		w.create(simMinCoded)
		w.awaitHealth("2 chunkservers or 2 machines")
		away := slices.Concat(y.domainOf(1), y.domainOf(2))
		w.cl.kills(w.ctx, w.t, away...)
		w.remove(w.files[0])
		time.Sleep(3 * time.Second)
		w.create(simMinCoded)
		w.awaitHealth("1 chunk with too many")
		w.cl.starts(w.ctx, w.t, away...)
		w.awaitHealth("2 chunkservers or 2 machines")
	})
}

// --less-redundancy accepted codes that survived nothing.
func TestFatalLayoutsAreRefused(t *testing.T) {
	for domain, y := range map[string]layout{"one rack": {servers: 6, machines: 4, racks: 3}, "one machine": {servers: 6, machines: 2}} {
		t.Run(domain, func(t *testing.T) {
			withLayout(t, &y, func(w *codedCluster) {
				f := w.create(simMinCoded)
				for _, w.policy.LessRedundancy = range []bool{false, true} {
					if err := w.c.Admin().SetPolicy(w.ctx, f.dir, w.policy); !isRefusal(err, domain) || isRefusal(err, "--less-redundancy") {
						w.t.Errorf("%+v: %v", w.policy, err)
					}
				}
			})
		})
	}
}

// No policy can give another class to data that only a snapshot has.
func TestDrainComesBeforeAClass(t *testing.T) {
	withLayout(t, &layout{servers: 8, ssds: 4}, func(w *codedCluster) {
		w.must(w.c.Admin().SetPolicy(w.ctx, "/", client.Policy{Class: "ssd", IdleClass: "ssd"}))
		w.policy = client.Policy{Class: "ssd", IdleClass: "ssd", Code: client.Code{Data: 2, Parity: 2}}
		replicated, coded := w.create(simMinCoded), w.create(4*simMinCoded)
		w.setPolicy(coded)
		w.awaitCoded(coded)
		l := w.layout(coded)
		w.must(second(w.c.CreateSnapshot(w.ctx, "/", "s")))
		w.remove(replicated)
		w.remove(coded)
		for fragment := range l.servers {
			w.must(second(w.c.Admin().DrainChunkserver(w.ctx, l.id(fragment), client.DrainOptions{})))
		}
		w.await("the drains", func() error {
			r, err := w.c.Admin().ClusterReport(w.ctx)
			if err == nil && slices.ContainsFunc(r.Servers, func(s client.ServerReport) bool { return s.Draining && s.ChunksLeft != 0 }) {
				err = fmt.Errorf("chunks are left: %+v", r.Servers)
			}
			return err
		})
		w.cl.kills(w.ctx, w.t, l.servers...)
		for _, f := range []*codedFile{replicated, coded} {
			w.verify("/.snapshot/s"+f.path, f.want)
		}
	})
}

// With these, 'dfs join' warns of the first chunkserver without a class.
func TestJoinNamesTheClasses(t *testing.T) {
	for ssds, want := range map[int][]string{1: nil, 2: {"ssd"}} {
		withCodedCluster(t, Config{Chunkservers: 2, Certificates: true, Chunkserver: layout{ssds: ssds}.configure}, func(w *codedCluster) {
			time.Sleep(time.Second)
			text, err := w.c.Admin().CreateJoinToken(w.ctx, client.TokenOptions{Role: "chunkserver", Life: time.Hour, Joins: 1})
			w.must(err)
			token, err := auth.ParseToken(text)
			w.must(err)
			m, err := join.Join(w.ctx, w.cl.network(ClientHost(250)), w.cl.Masters(), token, client.ServerID(9).String())
			if w.must(err); !slices.Equal(m.Classes, want) {
				w.t.Errorf("with %d of two servers in a class, the reply has %q", ssds, m.Classes)
			}
		})
	}
}
