package raftlog

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// grow starts a node that replicates from the leader, and waits until it has caught up.
func (g *group) grow(leader *Node, id string) {
	g.t.Helper()
	if g.disks[id] == nil {
		g.states[id], g.disks[id] = newListState(), vfstest.NewMem()
	}
	g.start(id)
	must(g.t, leader.Add(context.Background(), id))
	must(g.t, leader.Add(context.Background(), id))
	g.reaches(id, leader.Applied())
}

// TestGroupGrows grows a group from one master to three, transfers the leadership, and shrinks it
// to one.
func TestGroupGrows(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := &group{t: t, network: newPipes(), nodes: map[string]*Node{}, states: map[string]*listState{}, disks: map[string]vfs.FS{}}
		defer g.close()
		ctx, cancel := context.WithTimeout(context.Background(), groupTimeout)
		defer cancel()
		g.disks["a"], g.states["a"] = vfstest.NewMem(), newListState()
		g.start("a")
		first := g.nodes["a"]
		must(t, first.WaitLeader(ctx))
		propose(t, first, "alone")
		g.grow(first, "b")
		g.grow(first, "c")
		if all := first.Members(); len(all) != 3 || all[1].Voter || all[2].Voter || all[1].LastContact.IsZero() {
			t.Fatalf("members: %+v", all)
		}
		for _, id := range []string{"b", "c"} {
			must(t, first.Promote(ctx, id))
		}
		last := propose(t, first, "of three")
		for _, m := range first.Members() {
			g.reaches(m.ID, last)
		}
		must(t, first.TransferLeadership(ctx, "b"))
		must(t, g.nodes["b"].WaitLeader(ctx))
		propose(t, g.nodes["b"], "by b")
		wantErr(t, first.Promote(ctx, "c"), dfserr.ErrNotLeader)
		must(t, g.nodes["b"].TransferLeadership(ctx, "a"))
		must(t, first.WaitLeader(ctx))
		for _, id := range []string{"c", "b"} {
			must(t, first.Demote(ctx, id))
			must(t, first.Remove(ctx, id))
			g.stop(id)
		}
		propose(t, first, "alone again")
		if got := g.states["a"].data(); !slices.Equal(got, []string{"alone", "of three", "by b", "alone again"}) {
			t.Errorf("the state has %q", got)
		}
	})
}

// TestEmptiedVoter restarts an emptied master at its old address with a new id. Its replies must
// not count as those of the old master.
func TestEmptiedVoter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, nil)
		defer g.close()
		id, n := g.leader("")
		propose(t, n, "before")
		others := slices.DeleteFunc([]string{"a", "b", "c"}, func(other string) bool { return other == id })
		for _, other := range others {
			g.stop(other)
		}
		cfg := config(vfstest.NewMem(), newListState(), g.network.host(others[0]))
		cfg.ID, cfg.Bind, cfg.Bootstrap, cfg.Heartbeat = "new", others[:1], false, 150*time.Millisecond
		emptied, err := Open(context.Background(), cfg)
		must(t, err)
		defer emptied.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if _, _, err := n.Propose(ctx, n.Term(), []byte("alone")); err == nil {
			t.Error("one of three has committed with an emptied one")
		}
		if last := emptied.raft.LastIndex(); last > 0 {
			t.Errorf("it was sent %d entries", last)
		}
	})
}

// TestOldCopyOfAVoter restarts a master from an old copy of its disk. It does not vote until it has
// regained the entries that it is known to have stored.
func TestOldCopyOfAVoter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var known atomic.Uint64
		g := newGroup(t, func(c *Config) { c.KnownIndex = func(string) dfs.Index { return dfs.Index(known.Load()) } })
		defer g.close()
		id, n := g.leader("")
		old := g.follower(id)
		g.reaches(old, propose(t, n, "one"))
		g.stop(old)
		disk, state := copied(t, g.disks[old]), g.states[old].crash(func(n int) int { return n })
		g.start(old)
		last := propose(t, n, "two")
		for other := range g.nodes {
			g.reaches(other, last)
		}
		known.Store(uint64(last))
		g.stop(old)
		g.disks[old], g.states[old] = disk, state
		g.stop(id) // its messages are still received
		g.start(old)
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		for other, node := range g.nodes {
			if err := node.WaitLeader(ctx); err == nil {
				t.Fatalf("%s leads by the vote of an old copy", other)
			}
		}
		g.start(id)
		next, leader := g.leader("")
		g.reaches(old, propose(t, leader, "three"))
		if a, b := g.states[next].data(), g.states[old].data(); !slices.Equal(a, b) {
			t.Errorf("states differ: %q, %q", a, b)
		}
	})
}

// TestNoPipeline guards against hashicorp/raft's pipeline, with which a leader could permanently
// stop sending entries to a follower, and fail to shut down (hashicorp/raft#612).
func TestNoPipeline(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, nil)
		defer g.close()
		id, n := g.leader("")
		other := g.follower(id)
		if _, err := n.trans.AppendEntriesPipeline(raft.ServerID(other), raft.ServerAddress(other)); !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
			t.Errorf("there is a pipeline, %v", err)
		}
	})
}

// TestStalledSnapshotStream makes a leader vanish while it sends a snapshot to a voter. Raft reads
// the snapshot on the goroutine that votes.
func TestStalledSnapshotStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, nil)
		defer g.close()
		id, n := g.leader("")
		late := g.follower(id)
		g.reaches(late, propose(t, n, "before"))
		stream, sent := io.Pipe()
		defer sent.Close()
		req := &raft.InstallSnapshotRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}, SnapshotVersion: raft.SnapshotVersionMax,
			Term: n.Term(), LastLogIndex: 1000, LastLogTerm: n.Term(),
			Configuration: raft.EncodeConfiguration(n.raft.GetConfiguration().Configuration()), Size: 1 << 30,
		}
		go func() {
			_ = n.trans.InstallSnapshot(raft.ServerID(late), raft.ServerAddress(late), req, new(raft.InstallSnapshotResponse), stream)
		}()
		_, err := sent.Write(make([]byte, 1<<20))
		must(t, err)
		n.Abandon()
		_, next := g.leader(id)
		propose(t, next, "after")
	})
}

// TestReadDuringAppend: a follower that catches up does not wait for the leader's disk to sync.
func TestReadDuringAppend(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := &slowDisk{FS: vfstest.NewMem()}
		log, err := openLog(disk, ".", 1<<20, newLatch(testLogger()), testLogger())
		must(t, err)
		must(t, log.StoreLog(&raft.Log{Index: 1, Data: []byte("old")}))
		answer, stored := disk.hang(), make(chan error)
		go func() { stored <- log.StoreLog(&raft.Log{Index: 2}) }()
		synctest.Wait()
		var l raft.Log
		must(t, log.GetLog(1, &l))
		if err := log.GetLog(2, new(raft.Log)); string(l.Data) != "old" || !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("the old entry is %q, the one that is not synced: %v", l.Data, err)
		}
		answer()
		must(t, errors.Join(<-stored, log.close()))
	})
}
