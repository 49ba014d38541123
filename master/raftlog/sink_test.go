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
	must(t, leader.WriteSnapshot(t.Context(), 99, &b))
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
