package raftlog

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// slowSync is a state whose SyncTo can be blocked.
type slowSync struct {
	*listState
	waits  atomic.Bool
	begun  chan struct{}
	finish chan struct{}
}

func (s *slowSync) SyncTo() (dfs.Index, error) {
	if s.waits.CompareAndSwap(true, false) {
		close(s.begun)
		<-s.finish
	}
	return s.listState.SyncTo()
}

// TestSnapshotFromTheLeaderDuringOwn sends a newer snapshot to a follower that is still writing its
// own. The newer one wins, and the follower restarts from it.
func TestSnapshotFromTheLeaderDuringOwn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		slow := map[string]*slowSync{}
		g := newGroup(t, func(c *Config) {
			c.SnapshotEntries, c.TrailingEntries, c.SegmentBytes, c.CheckpointBytes = 10, 5, 1<<10, -1
			if slow[c.ID] == nil {
				slow[c.ID] = &slowSync{listState: c.State.(*listState), begun: make(chan struct{}), finish: make(chan struct{})}
			}
			c.State = slow[c.ID]
		})
		defer g.close()
		id, n := g.leader("")
		late := g.follower(id)
		g.reaches(late, propose(t, n, "first"))

		slow[late].waits.Store(true)
		own := make(chan error, 1)
		go func() { own <- g.nodes[late].Snapshot(context.Background()) }()
		<-slow[late].begun
		g.network.isolate(late, true)
		var last dfs.Index
		for i := range 200 {
			last = propose(t, n, fmt.Sprint(i))
		}
		must(t, n.Snapshot(context.Background()))
		g.network.isolate(late, false)
		g.reaches(late, last)
		_, n = g.leader("")
		g.reaches(late, propose(t, n, "more"))
		received, _ := g.nodes[late].snaps.newest()

		close(slow[late].finish)
		wantErr(t, <-own, dfserr.ErrUnavailable)
		if rec, _ := g.nodes[late].snaps.newest(); rec.index < received.index {
			t.Errorf("the newest snapshot was of index %d, and is of %d now", received.index, rec.index)
		}
		g.stop(late)
		g.start(late)
		_, n = g.leader("")
		g.reaches(late, propose(t, n, "and more"))
	})
}

// TestOwnSnapshotDropsNoLog checks that only a snapshot from the leader can contradict the log. A
// mismatched local snapshot causes no entry to be dropped.
func TestOwnSnapshotDropsNoLog(t *testing.T) {
	disk, state := vfstest.NewMem(), newListState()
	n := open(t, config(disk, state, newPipes().host("a")))
	propose(t, n, "first")
	must(t, n.Snapshot(t.Context()))
	last := propose(t, n, "second")
	rec, _ := n.snaps.newest()
	must(t, n.Close())
	rec.term++
	must(t, writeDurable(disk, "snap", fileName(recordPrefix, rec.index), rec.encode()))
	n = open(t, config(disk, state, newPipes().host("a")))
	var l raft.Log
	if err := n.log.GetLog(uint64(last), &l); err != nil || l.Type != raft.LogCommand {
		t.Errorf("entry %d is %+v, %v", last, l, err)
	}
	must(t, n.Close())
}
