package coder

import (
	"context"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestEncode(t *testing.T) {
	run(t, "replaces the replicas", func(w *world) {
		w.Fleet.Leases.RecordUnsynced(w.id, w.Record(w.id).Inode, 1)
		w.Must(w.encode())
		w.expectCoded(fragmentServers...)
		w.expectServers("the stored replicas", w.Holders(w.id))
		w.expectChanged(w.id)
		w.expectCalls("Stat", len(fragmentServers)+len(replicaServers))
		r := w.Record(w.id)
		w.check(r.Class == testGoal.Class && r.Coded.Code == testGoal.Code, "the class is %q, and the code %s", r.Class, r.Coded.Code)
		w.check(len(w.Fleet.Leases.UnsyncedChunks()) == 0, "the coded chunk counts as unsynced")
		w.Must(w.encode())
		w.check(w.coder.Encodes.Load() == 1, "%d encodes are counted", w.coder.Encodes.Load())
	})
	run(t, "takes a chunk that was last written before a snapshot", func(w *world) {
		w.setLastVersion(w.Pin(w.id) - 1)
		w.Must(w.encode())
	})
}

func (w *world) setLastVersion(version dfs.Index) {
	w.Server(1).Edit(w.id, func(r *dfsv1.ReplicaState) { r.LastVersion = uint64(version) })
}

func TestEncodeRefusals(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(w *world)
		want    error
	}{
		"safe mode":         {func(w *world) { w.newLeader() }, dfserr.ErrSafeMode},
		"deleted":           {func(w *world) { w.Truncate(w.id, 0) }, dfserr.ErrNotExist},
		"four replicas":     {func(w *world) { w.id = w.AddChunk(1, 2, 3, 4) }, SurvivesFewer},
		"below the minimum": {func(w *world) { w.MinCodedBytes = replicatest.Length + 1 }, Small},
		"a corrupt replica": {func(w *world) { w.repairs.Defects.Update(w.id, 2, repairer.DefectCorrupt, 0) }, Unsettled},
		"a failed disk":     {func(w *world) { w.Server(4).Set(func(p *replicatest.Profile) { p.Disk.Failed = true }) }, ServersAway},
		"written after the first of two snapshots": {func(w *world) {
			w.setLastVersion(w.Pin(w.id))
			w.Pin(w.id)
		}, Layered},
		"unknown layers": {func(w *world) {
			w.Pin(w.id)
			w.Hook("Stat", replicatest.Fail(dfserr.ErrBusy))
		}, dfserr.ErrBusy},
	} {
		run(t, name, func(w *world) {
			c.prepare(w)
			w.expect(w.encode(), c.want)
			w.expectCalls("BeginEncode", 0)
		})
	}
}

// expectAbandoned checks that the chunk has its replicas, and that nothing is left of a stripe.
func (w *world) expectAbandoned() {
	w.t.Helper()
	w.expectReplicated(replicaServers...)
	w.check(w.Record(w.id).Encoding == 0, "the chunk still has an incomplete stripe")
	for _, server := range fragmentServers {
		w.check(len(w.Server(server).Chunks()) == 0, "server %d still has a fragment", server)
	}
}

func TestFailedEncodeLeavesTheReplicas(t *testing.T) {
	// The other targets store their fragments meanwhile.
	failLate := func(context.Context, *replicatest.Call) error {
		time.Sleep(time.Millisecond)
		return dfserr.ErrNoSpace
	}
	describeAnother := func(_ context.Context, call *replicatest.Call) error {
		err := call.Run()
		call.Reply.(*dfsv1.Stripe).Chunk++
		return err
	}
	for name, c := range map[string]struct {
		server dfs.ServerID // 0: the metadata
		method string
		hook   replicatest.Hook
		want   error
	}{
		"no activation":     {1, "Activate", replicatest.LoseReply(dfserr.ErrBusy), dfserr.ErrBusy},
		"holes":             {1, "DescribeStripe", replicatest.Fail(dfserr.ErrUnsupported), Sparse},
		"no checksums":      {1, "DescribeStripe", replicatest.Fail(dfserr.ErrDiskFailed), dfserr.ErrDiskFailed},
		"another chunk":     {1, "DescribeStripe", describeAnother, dfserr.ErrCorrupt},
		"a target is full":  {6, "BuildFragment", failLate, NoSpace},
		"a layer is needed": {0, "FinishEncode", replicatest.Fail(dfserr.ErrStateLost), Layered},
	} {
		run(t, name, func(w *world) {
			if c.server == 0 {
				w.Hook(c.method, replicatest.Once(c.hook))
			} else {
				w.Server(c.server).Hook(c.method, replicatest.Once(c.hook))
			}
			w.Fleet.Leases.RecordUnsynced(w.id, w.Record(w.id).Inode, 1)
			w.expect(w.encode(), c.want)
			w.expectAbandoned()
			w.check(len(w.Fleet.Leases.UnsyncedChunks()) == 1, "the chunk no longer counts as unsynced")
			w.Must(w.encode())
		})
	}
}

func TestWriterAbandonsEncode(t *testing.T) {
	for step, next := range map[string]string{"BeginEncode": "Activate", "Activate": "DescribeStripe", "DescribeStripe": "Stat"} {
		run(t, "after "+step, func(w *world) {
			w.Hook(step, replicatest.After(func() { w.Renew(w.id) }))
			w.expect(w.encode(), dfserr.ErrStaleVersion)
			w.expectCalls(next, 0)
			w.expectAbandoned()
		})
	}
}

func TestDiscardOfAStripe(t *testing.T) {
	run(t, "outlives the caller", func(w *world) {
		w.Server(6).Hook("BuildFragment", replicatest.Until(nil))
		w.giveUpAfter(time.Second)
		w.check(w.encode() != nil, "the encode has succeeded")
		w.expectAbandoned()
	})
	run(t, "does not wait for a server that is away", func(w *world) {
		w.Hook("DescribeStripe", replicatest.After(w.Server(6).Disconnect))
		w.expect(w.encode(), dfserr.ErrUnavailable)
		w.expectCalls("Delete", len(fragmentServers)-1)
	})
	run(t, "needs to know that the stripe is gone", func(w *world) {
		w.Hook("FinishEncode", replicatest.LoseReply(dfserr.ErrUnavailable))
		w.Hook("Renew", replicatest.After(func() { w.Hook("View", replicatest.Fail(dfserr.ErrClosed)) }))
		w.expect(w.encode(), dfserr.ErrUnavailable)
		w.expectCoded(fragmentServers...)
	})
}

func TestAbandon(t *testing.T) {
	run(t, "ends an encode that nothing carries out", func(w *world) {
		w.Hook("BeginEncode", replicatest.LoseReply(dfserr.ErrUnavailable))
		w.expect(w.encode(), dfserr.ErrUnavailable)
		w.expectChanged(w.id)
		w.Hook("Renew", replicatest.Once(replicatest.Fail(dfserr.ErrBusy)))
		w.expect(w.coder.Abandon(w.ctx, w.id), dfserr.ErrBusy)
		w.Must(w.coder.Abandon(w.ctx, w.id))
		w.expectAbandoned()
	})
	run(t, "leaves other chunks alone", func(w *world) {
		w.Must(w.coder.Abandon(w.ctx, w.id))
		w.Hook("DescribeStripe", replicatest.After(func() { w.expect(w.coder.Abandon(w.ctx, w.id), nil) }))
		w.Must(w.encode())
		w.expectCalls("Renew", 0)
	})
}

func TestTwoMachinesComputeAStripe(t *testing.T) {
	run(t, "the primary has no part in the fragments", func(w *world) {
		w.Must(w.encode())
		w.check(len(w.Server(1).Seen("DescribeStripe")) == 1, "the primary has not computed the checksums")
		for _, call := range w.Seen("BuildFragment") {
			w.expectServers("the sources", serversOf(call.Request.(*dfsv1.BuildFragmentRequest).GetReplicas()), 2, 3)
		}
	})
}

func serversOf(addrs []*dfsv1.ServerAddr) (servers []dfs.ServerID) {
	for _, a := range addrs {
		servers = append(servers, dfs.ServerID(a.GetServer()))
	}
	return servers
}

func TestSourcesOf(t *testing.T) {
	for _, c := range []struct {
		replicas, fragment int
		target             dfs.ServerID
		want               []dfs.ServerID
	}{
		{replicas: 3, fragment: 0, target: 1, want: []dfs.ServerID{2, 3}},
		{replicas: 3, fragment: 3, target: 9, want: []dfs.ServerID{3, 2}},
		{replicas: 3, fragment: 0, target: 3, want: []dfs.ServerID{3, 2}},
		{replicas: 2, fragment: 1, target: 1, want: []dfs.ServerID{2}},
		{replicas: 1, fragment: 1, target: 9, want: []dfs.ServerID{1}},
	} {
		if got := sourcesOf(&chunks.Record{Replicas: replicaServers[:c.replicas]}, c.fragment, c.target); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestStripeKeepsTheLimitForRacks(t *testing.T) {
	run(t, "most servers are in one rack", func(w *world) {
		w.AddServers(8, inClass("hdd"))
		w.moveToRack("b", 4, 5)
		w.moveToRack("c", 6)
		w.fill(0, 6) // the second choice of servers must keep the limit too
		w.id = w.AddChunk(1, 2)
		w.Must(w.coder.Encode(w.ctx, w.id, replicatest.Length, Goal{Code: dfs.Code{Data: 2, Parity: 1}, Class: "hdd"}))
		stripe, racks := w.Record(w.Record(w.id).Coded.ID), map[string]int{}
		for _, server := range stripe.Replicas {
			racks[w.Fleet.Rack(server)]++
		}
		w.check(len(racks) == 3 && stripe.Fragments.PerRack == 1, "the racks have %v, and the recorded limit is %d", racks, stripe.Fragments.PerRack)
	})
}

func TestEncodesOnFullServersTakeTurns(t *testing.T) {
	size := fragmentBytes(replicatest.Length, testGoal.Code)
	for name, c := range map[string]struct {
		freeBytes int64
		atOnce    int
	}{"with space": {size, 2}, "full": {size - 1, 1}} {
		run(t, name, func(w *world) {
			w.fill(c.freeBytes, 6)
			other, release := w.AddChunk(replicaServers...), make(chan struct{})
			w.Hook("DescribeStripe", replicatest.Until(release))
			first := w.start(w.encode)
			second := w.start(func() error { return w.coder.Encode(w.ctx, other, replicatest.Length, testGoal) })
			w.expectCalls("BeginEncode", c.atOnce)
			close(release)
			w.expect(<-first, nil)
			w.expect(<-second, nil)
			w.expectCoded(fragmentServers...)
		})
	}
	run(t, "a caller may give up", func(w *world) {
		w.fill(0, 6)
		w.coder.reserveUse <- struct{}{}
		defer time.AfterFunc(2*time.Second, func() { <-w.coder.reserveUse }).Stop()
		w.giveUpAfter(time.Second)
		w.expect(w.encode(), context.DeadlineExceeded)
		w.check(len(w.coder.reserveUse) == 1, "the encode has waited for its turn")
	})
}

func TestRemainingReplicasAreLeftToRepair(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(w *world)
		stray bool
	}{
		"refused": {func(w *world) { w.Server(2).Hook("Delete", replicatest.Fail(dfserr.ErrBusy)) }, true},
		"away":    {func(w *world) { w.Server(2).Disconnect() }, true},
		"dead":    {func(w *world) { w.kill(2) }, false}, // its next chunk report reveals the replica
	} {
		run(t, name, func(w *world) {
			w.repairs.beforeConfirm = func() { c.fault(w) }
			w.Must(w.encode())
			w.expectServers("the stored replicas", w.Holders(w.id), 2)
			w.check(w.knowsStray(2) == c.stray && !w.knowsStray(1), "the known strays are %v", w.repairs.StraysOf(w.id))
		})
	}
	run(t, "without a record", func(w *world) {
		w.repairs.beforeConfirm = func() { w.Truncate(w.id, 0) }
		w.Must(w.encode())
		w.expectServers("the replicas that wait for a hash check", w.Holders(w.id), replicaServers...)
	})
}
