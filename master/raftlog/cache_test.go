package raftlog

import (
	"context"
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// TestLogAfterASnapshotFromTheLeader makes the calls that Raft makes on the log after it installs a
// snapshot of index 6 and term 2.
func TestLogAfterASnapshotFromTheLeader(t *testing.T) {
	for name, c := range map[string]struct {
		first uint64
		terms []uint64 // of the entries from first on
		last  uint64   // afterwards
		fails bool
	}{
		"ends before it":        {first: 1, terms: []uint64{1, 1, 1}},
		"ends with it":          {first: 4, terms: []uint64{1, 2, 2}},
		"goes on after it":      {first: 4, terms: []uint64{1, 2, 2, 2, 3}, last: 8},
		"begins after it":       {first: 7, terms: []uint64{2, 2}, last: 8},
		"has another in place":  {first: 4, terms: []uint64{1, 1, 1, 1, 1}, fails: true},
		"begins too late":       {first: 8, terms: []uint64{2}, fails: true},
		"contradicts, and ends": {first: 4, terms: []uint64{1, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			segments, err := openLog(vfstest.NewMem(), "", 1<<20, newLatch(testLogger()), testLogger())
			must(t, err)
			log := &logCache{segmentLog: segments, snaps: &snapshotStore{records: []record{{index: 6, term: 2}}}}
			defer log.close()
			for i, term := range c.terms {
				must(t, log.StoreLog(&raft.Log{Index: c.first + uint64(i), Term: term}))
			}
			log.replaced.Store(true)
			first, _ := log.FirstIndex()
			last, _ := log.LastIndex()
			if err := log.DeleteRange(first, last); c.fails != errors.Is(err, dfserr.ErrUnavailable) || err != nil && !c.fails {
				t.Errorf("dropping it: %v", err)
			}
			if last, _ := log.LastIndex(); last != c.last {
				t.Errorf("it ends at %d, want %d", last, c.last)
			}
			if c.fails {
				return
			}
			var l raft.Log
			if err := log.GetLog(6, &l); err != nil || l.Index != 6 || l.Term != 2 {
				t.Errorf("the snapshot's own entry: %+v, %v", l, err)
			}
			// The log accepts the leader's replacements for the remaining entries.
			if c.last > 0 {
				must(t, log.DeleteRange(7, c.last))
			}
			must(t, log.StoreLog(&raft.Log{Index: 7, Term: 4}))
		})
	}
}

// TestCrashWhileALogIsDropped cuts the power at every step of dropping a log that contradicts the
// leader's snapshot. No gap may remain between the snapshot and the log, because a master refuses
// to start with one.
func TestCrashWhileALogIsDropped(t *testing.T) {
	const snapshot, last = 6, 60
	for i := 0; ; i++ {
		disk := vfstest.NewCrashable()
		inject := vfstest.NewInject(disk)
		segments, err := openLog(inject, "", 600, newLatch(testLogger()), testLogger())
		must(t, err)
		log := &logCache{segmentLog: segments, snaps: &snapshotStore{records: []record{{index: snapshot, term: 2}}}}
		for index := uint64(4); index <= last; index++ {
			must(t, log.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, 50)}))
		}
		inject.FailNthOf(i, func(op vfstest.Op) bool { return op.Kind.Mutates() }, vfstest.Fault{Dead: true})
		log.replaced.Store(true)
		_ = log.DeleteRange(4, last)
		done := inject.Fired() == 0
		_ = log.close()
		left, err := openLog(disk.CrashKeepNothing(), "", 600, newLatch(testLogger()), testLogger())
		must(t, err)
		if first, last := left.boundsLocked(); last > 0 && first > snapshot+1 {
			t.Errorf("a crash at operation %d leaves entries %d to %d, the snapshot is of index %d", i, first, last, snapshot)
		}
		must(t, left.close())
		if done {
			break
		}
	}
}

// TestMembersAfterASnapshotFromTheLeader sends a snapshot to a follower that already has later
// entries, because its replies were lost. It keeps these entries and the membership that they
// define, also across a restart.
func TestMembersAfterASnapshotFromTheLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, func(c *Config) { c.CheckpointBytes = -1 })
		defer g.close()
		id, n := g.leader("")
		late := g.follower(id)
		g.reaches(late, propose(t, n, "first"))
		must(t, n.Snapshot(context.Background()))
		must(t, n.raft.AddNonvoter("d", "d", 0, 0).Error())
		g.reaches(late, propose(t, n, "second"))
		members := func(when string) {
			t.Helper()
			f := g.nodes[late].raft.GetConfiguration()
			must(t, f.Error())
			if c := f.Configuration(); len(c.Servers) != 4 {
				t.Errorf("%s the follower knows of %d members, want 4", when, len(c.Servers))
			}
		}
		members("before")

		rec, _ := n.snaps.newest()
		meta, stream, err := n.snaps.Open(fileName(recordPrefix, rec.index))
		must(t, err)
		req := &raft.InstallSnapshotRequest{
			RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)},
			SnapshotVersion: meta.Version, Term: n.Term(), Leader: []byte(id),
			LastLogIndex: meta.Index, LastLogTerm: meta.Term, Size: meta.Size,
			Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex,
		}
		var resp raft.InstallSnapshotResponse
		err = n.trans.InstallSnapshot(raft.ServerID(late), raft.ServerAddress(late), req, &resp, stream)
		must(t, stream.Close())
		if g.nodes[late].Err() != nil { // its process starts again
			_ = g.nodes[late].Close()
			g.start(late)
		} else if err != nil || !resp.Success {
			t.Fatalf("the snapshot was refused: %v", err)
		}
		members("after the snapshot")
		last := propose(t, n, "third")
		g.reaches(late, last)
		members("after more entries")
		must(t, g.nodes[late].Snapshot(context.Background()))
		g.stop(late)
		g.start(late)
		members("after a snapshot of its own, and another start,")
	})
}
