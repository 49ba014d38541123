package raftlog

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
)

// TestRestartDuringSnapshotFromTheLeader stops a node at each stage of a snapshot of index 100,
// whose state is at index 99.
func TestRestartDuringSnapshotFromTheLeader(t *testing.T) {
	leader := newListState()
	leader.list = []applied{{99, "from the leader"}}
	var b bytes.Buffer
	must(t, leader.WriteStream(t.Context(), 99, &b))
	stream := b.Bytes()
	receive := func(k raft.SnapshotSink, stream []byte) error {
		_, err := k.Write(stream)
		return errors.Join(err, k.Close())
	}
	for name, c := range map[string]struct {
		run       func(t *testing.T, n *Node, k raft.SnapshotSink)
		installed bool
	}{
		"damaged": {run: func(t *testing.T, _ *Node, k raft.SnapshotSink) {
			wantErr(t, receive(k, stream[1:]), dfserr.ErrCorrupt)
		}},
		"staged": {run: func(t *testing.T, _ *Node, k raft.SnapshotSink) { must(t, receive(k, stream)) }},
		"installed": {installed: true, run: func(t *testing.T, n *Node, k raft.SnapshotSink) {
			must(t, receive(k, stream))
			must(t, n.cfg.FSM.Restore(n.snaps.swapStaged(nil)))
		}},
		"finished": {installed: true, run: func(t *testing.T, n *Node, k raft.SnapshotSink) {
			must(t, receive(k, stream))
			must(t, n.fsm.Restore(io.NopCloser(nil)))
		}},
		"stored by an earlier release": {installed: true, run: func(t *testing.T, n *Node, k raft.SnapshotSink) {
			rec := k.(*sink).rec
			rec.received, rec.state, rec.size = true, dfs.Index(rec.index), int64(len(stream))
			must(t, writeDurable(n.snaps.fs, "snap", fileName(receivedPrefix, rec.index), stream))
			must(t, writeDurable(n.snaps.fs, "snap", fileName(recordPrefix, rec.index), rec.encode()))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			disk, state := vfstest.NewMem(), newListState()
			n := open(t, config(disk, state, newPipes().host("a")))
			want := propose(t, n, "own")
			k, err := n.snaps.Create(raft.SnapshotVersionMax, 100, n.Term(), n.raft.GetConfiguration().Configuration(), 1, nil)
			must(t, err)
			c.run(t, n, k)
			must(t, n.Close())
			if c.installed {
				want = 99
			}
			n = open(t, config(disk, state, newPipes().host("a")))
			if got := state.Applied(); got != want {
				t.Errorf("the state is at index %d, want %d", got, want)
			}
			propose(t, n, "next")
			must(t, n.Close())
		})
	}
}

// failingRestore is a state machine whose disk fails while it switches to a snapshot.
type failingRestore struct{ *listState }

func (failingRestore) Restore(r io.ReadCloser) error {
	return errors.Join(dfserr.Errorf(dfserr.ErrDiskFailed, "sync the directory"), r.Close())
}

// TestRestartAfterFailedSwitchToSnapshot checks that a node starts with whichever state its disk
// has kept. It used to remove the snapshot's record, and then refused the new state as being ahead
// of its log.
func TestRestartAfterFailedSwitchToSnapshot(t *testing.T) {
	leader := newListState()
	leader.list = []applied{{99, "from the leader"}}
	var stream bytes.Buffer
	must(t, leader.WriteStream(t.Context(), 99, &stream))
	for _, switched := range []bool{false, true} {
		disk, state := vfstest.NewMem(), newListState()
		cfg := config(disk, state, newPipes().host("a"))
		cfg.FSM = failingRestore{state}
		n := open(t, cfg)
		want := propose(t, n, "own")
		k, err := n.snaps.Create(raft.SnapshotVersionMax, 100, n.Term(), n.raft.GetConfiguration().Configuration(), 1, nil)
		must(t, err)
		_, err = k.Write(stream.Bytes())
		must(t, errors.Join(err, k.Close()))
		wantErr(t, n.fsm.Restore(io.NopCloser(nil)), dfserr.ErrDiskFailed)
		_ = n.Close() // it has failed
		if switched {
			want = 99
			must(t, state.Restore(io.NopCloser(bytes.NewReader(stream.Bytes()))))
		}
		n = open(t, config(disk, state, newPipes().host("a")))
		if got := state.Applied(); got != want {
			t.Errorf("switched %v: the state is at index %d, want %d", switched, got, want)
		}
		propose(t, n, "next")
		must(t, n.Close())
	}
}
