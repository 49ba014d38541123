package raftlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// TestLateAnswers delays the replies to a leader while the other masters elect a new one. The old
// leader must not count them for a quorum check that started later.
func TestLateAnswers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, func(c *Config) {
			if c.Heartbeat = time.Second; c.ID == "a" {
				c.Heartbeat = 5 * time.Second // a long leader lease, with just enough heartbeats
			}
		})
		defer g.close()
		old := g.nodes["a"]
		before := propose(t, old, "before")
		g.reaches("b", before) // a commit needs only one of them, but the election needs both
		g.reaches("c", before)
		release := g.network.hold("a")
		defer release()
		_, next := g.leader("a")
		after := propose(t, next, "after")
		if old.raft.State() != raft.Leader {
			t.Error("the old leader knows already")
		}
		asked := make(chan error, 1)
		go func() {
			index, err := old.ReadBarrier(context.Background())
			if err == nil && index < after {
				err = fmt.Errorf("read at index %d of %d", index, after)
			}
			asked <- err
		}()
		time.Sleep(10 * time.Millisecond)
		release()
		if err := <-asked; !errors.Is(err, dfserr.ErrNotLeader) {
			t.Errorf("a deposed leader was asked for a barrier: %v", err)
		}
	})
}

// TestReturningFollowerIsContactedAtOnce checks that the leader reaches a follower as soon as it
// returns from a long outage.
func TestReturningFollowerIsContactedAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, func(c *Config) { c.Heartbeat = 300 * time.Millisecond })
		defer g.close()
		id, n := g.leader("")
		away := g.follower(id)
		g.stop(away)
		last := propose(t, n, "missed")
		time.Sleep(time.Minute)
		began := time.Now()
		g.start(away)
		g.reaches(away, last)
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("it took %v", took)
		}
	})
}

// TestDeposedLeaderIsQuiet lets a leader's last messages time out after it has stepped down. It
// must not log them: the master already says that it waits for a quorum.
func TestDeposedLeaderIsQuiet(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log strings.Builder
		var mu sync.Mutex
		g := newGroup(t, func(c *Config) {
			if c.ID == "a" {
				c.Logger = hclog.New(&hclog.LoggerOptions{Output: &log, Mutex: &mu})
			}
		})
		defer g.close()
		propose(t, g.nodes["a"], "before")
		release := g.network.hold("a")
		defer release()
		time.Sleep(time.Minute)
		mu.Lock()
		defer mu.Unlock()
		_, after, ok := strings.Cut(log.String(), "stepping down")
		if !ok || strings.Contains(after, "cannot reach") || strings.Contains(after, "[ERROR]") {
			t.Errorf("the leader has logged:\n%s", &log)
		}
	})
}

// TestLongEntries has a follower catch up with entries that do not fit into one message.
func TestLongEntries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		args := &raft.AppendEntriesRequest{}
		for i, size := range []int{maxMessage + 1, 10, maxMessage - 15, 10, 10} {
			args.Entries = append(args.Entries, &raft.Log{Index: uint64(i), Data: make([]byte, size)})
		}
		all := args.Entries
		for _, want := range []int{1, 2, 2} {
			args.Entries = all
			if bound(args); len(args.Entries) != want {
				t.Fatalf("%d entries of %d, want %d", len(args.Entries), len(all), want)
			}
			all = all[want:]
		}
		g := newGroup(t, nil)
		defer g.close()
		id, n := g.leader("")
		away := g.follower(id)
		g.stop(away)
		for i := range 12 {
			propose(t, n, strings.Repeat(fmt.Sprint(i%10), 400<<10))
		}
		g.start(away)
		g.reaches(away, propose(t, n, "last"))
		if a, b := g.states[id].data(), g.states[away].data(); !slices.Equal(a, b) {
			t.Fatalf("states differ: %d and %d entries", len(a), len(b))
		}
	})
}

// TestHangingAppend hangs the leader's disk. Another master takes over if the others form a quorum.
func TestHangingAppend(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		slow := &slowDisk{FS: vfstest.NewMem()}
		g := newGroup(t, func(c *Config) {
			if c.ID == "a" {
				c.FS = slow
			}
		})
		defer g.close()
		old := g.nodes["a"]
		propose(t, old, "before")
		answer := sync.OnceFunc(slow.hang())
		defer answer()
		go func() { _, _, _ = old.Propose(context.Background(), old.Term(), []byte("hangs")) }()
		_, next := g.leader("a")
		propose(t, next, "after")
		wantErr(t, old.Err(), dfserr.ErrDiskFailed, "an append has taken")
		answer()

		id, last := g.leader("a")
		g.stop(g.follower(id))
		requestSeq := last.trans.next()
		if _, err := last.ReadBarrier(context.Background()); err == nil && last.trans.confirm(requestSeq, last.Term(), "") {
			t.Error("one of three is a majority")
		}
	})
}

// A leader whose append began to hang while a follower was away stayed the leader for good.
func TestHangingAppendOutlastsAbsentFollowers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		slow := &slowDisk{FS: vfstest.NewMem()}
		g := newGroup(t, func(c *Config) {
			if c.ID == "a" {
				c.FS = slow
			}
		})
		defer g.close()
		old := g.nodes["a"]
		propose(t, old, "before")
		g.stop("b")
		defer slow.hang()()
		go func() { _, _, _ = old.Propose(context.Background(), old.Term(), []byte("hangs")) }()
		time.Sleep(3 * appendTimeout)
		g.stop("c")
		time.Sleep(2 * appendTimeout)
		g.start("b")
		time.Sleep(3 * appendTimeout)
		if err := old.Err(); err != nil {
			t.Fatalf("the leader has given up, although the others never formed a quorum: %v", err)
		}
		g.start("c")
		time.Sleep(2 * appendTimeout)
		wantErr(t, old.Err(), dfserr.ErrDiskFailed, "an append has taken")
		_, next := g.leader("a")
		propose(t, next, "after")
	})
}

// TestSnapshotEndsWithMembershipChange uses a snapshot whose last entry is a membership change,
// which the state never sees. A follower that receives it can restart.
func TestSnapshotEndsWithMembershipChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGroup(t, func(c *Config) {
			c.SnapshotEntries, c.TrailingEntries, c.SegmentBytes, c.CheckpointBytes = 10, 5, 1<<10, -1
		})
		defer g.close()
		id, n := g.leader("")
		late := g.follower(id)
		g.stop(late)
		for i := range 100 {
			propose(t, n, fmt.Sprint(i))
		}
		change := n.raft.AddNonvoter("d", "d", 0, 0)
		must(t, change.Error())
		must(t, n.Snapshot(context.Background()))
		if rec, _ := n.snaps.newest(); rec.index != change.Index() || uint64(rec.state) >= rec.index {
			t.Fatalf("the snapshot of index %d has state %d", rec.index, rec.state)
		}
		g.start(late)
		g.reaches(late, n.Applied())
		g.stop(late)
		g.start(late)
		g.reaches(late, propose(t, n, "more"))
		if a, b := g.states[id].data(), g.states[late].data(); !slices.Equal(a, b) {
			t.Fatalf("states differ: %d and %d entries", len(a), len(b))
		}
	})
}

// TestVoteIsOneWrite checks that a power loss between the two halves of a vote leaves both or
// neither.
func TestVoteIsOneWrite(t *testing.T) {
	disk := vfstest.NewMem()
	l := newLatch(testLogger())
	s, err := openStable(disk, "", l)
	must(t, err)
	vote := func(term uint64, candidate string) {
		must(t, s.SetUint64([]byte("LastVoteTerm"), term))
		if candidate != "" {
			must(t, s.Set([]byte("LastVoteCand"), []byte(candidate)))
		}
	}
	vote(1, "b")
	vote(2, "")
	for _, want := range []struct {
		term      uint64
		candidate string
	}{{1, "b"}, {2, "c"}} {
		back, err := openStable(disk, "", l)
		must(t, err)
		term, err := back.GetUint64([]byte("LastVoteTerm"))
		must(t, err)
		candidate, err := back.Get([]byte("LastVoteCand"))
		must(t, err)
		if term != want.term || string(candidate) != want.candidate {
			t.Errorf("term %d, candidate %s; want %v", term, candidate, want)
		}
		vote(2, "c")
	}
}
