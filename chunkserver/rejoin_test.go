package chunkserver

import (
	"errors"
	"slices"
	"testing"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

// withLongerLog runs a scenario on a chunk whose third replica has a mutation that the others lack.
// without and with are the chunk's bytes.
func withLongerLog(t *testing.T, scenario func(w *world, without, with []byte)) {
	inBubble(t, 3, nil, func(w *world) {
		version, without := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), text(1, 3000)
		w.retry(0, without, 9, 1)
		w.appendAlone(w.nodes[2], mutation(dfs.Version(version), 2, 3000, []byte("extra"), 9, 2))
		scenario(w, without, append(slices.Clone(without), "extra"...))
	})
}

// appendAlone durably appends a mutation to one replica.
func (w *world) appendAlone(nd *node, m *store.Mutation) {
	w.t.Helper()
	rep, err := nd.srv().store().Replica(testChunk)
	if err == nil {
		err = errors.Join(rep.Append(m), rep.Sync())
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// rejoin commits a configuration whose last replica is joining, and returns its version.
func (w *world) rejoin(nodes ...*node) uint64 {
	return w.master.configure(testChunk, func(*dfsv1.ChunkConfig) {
		w.master.joining = []uint64{uint64(nodes[len(nodes)-1].srv().ID())}
	}, nodes...).GetVersion()
}

// A replica returns with a mutation that was never acknowledged, after the others have been active
// without it. Its log is the longest, but adopting it would change a snapshot.
func TestRejoiningReplicaRevivesNoMutation(t *testing.T) {
	for name, rejoin := range map[string]func(w *world) (members []*node){
		"it is not joining, as after a reset to an image": func(w *world) []*node {
			w.master.configure(testChunk, nil, w.nodes...)
			return w.nodes
		},
		"the others have restarted": func(w *world) []*node {
			for _, nd := range w.nodes[:2] {
				w.kill(nd)
				w.boot(nd)
			}
			w.rejoin(w.nodes...)
			return w.nodes
		},
		"the primary has changed": func(w *world) []*node {
			w.kill(w.nodes[1])
			w.boot(w.nodes[1])
			w.rejoin(w.nodes[1:]...)
			return w.nodes[1:]
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLongerLog(t, func(w *world, want, _ []byte) {
				without := w.master.configure(testChunk, nil, w.nodes[:2]...).GetVersion()
				w.mustRead(w.nodes[1], without, 0, want)
				asOf := w.snapshot()
				w.mustReadAsOf(asOf, want, w.nodes[:2]...)
				w.mustReadAsOf(asOf, want, rejoin(w)...)
			})
		})
	}
}

// The extra mutation of a joining replica may be one that the others have lost.
func TestJoiningReplicaSuppliesLostMutation(t *testing.T) {
	t.Run("the others have not gone on without it", func(t *testing.T) {
		withLongerLog(t, func(w *world, _, want []byte) {
			w.master.configure(testChunk, nil, w.nodes[:2]...)
			w.mustRead(w.nodes[0], w.rejoin(w.nodes...), 0, want)
		})
	})
	t.Run("the record requires it", func(t *testing.T) {
		withLongerLog(t, func(w *world, _, want []byte) {
			without := w.master.configure(testChunk, func(*dfsv1.ChunkConfig) { w.master.required = 2 }, w.nodes[:2]...).GetVersion()
			w.master.frozen = true
			if _, _, err := w.read(w.nodes[0], without, 0, 1); err == nil {
				w.t.Fatal("short logs can be read")
			}
			w.mustRead(w.nodes[0], w.rejoin(w.nodes...), 0, want)
		})
	})
}

// A replica that has dropped its extra mutation is no longer joining, so a power failure must not
// bring the mutation back.
func TestDroppedMutationStaysDropped(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		left, disk := w.nodes[2], vfstest.NewCrashable()
		w.kill(left)
		left.disk = vfstest.NewInject(disk)
		w.boot(left)
		version, want := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), text(1, 3000)
		w.retry(0, want, 9, 1)
		w.appendAlone(left, mutation(dfs.Version(version), 2, 0, []byte("extra"), 9, 2))
		w.mustRead(w.nodes[0], w.master.configure(testChunk, nil, w.nodes[:2]...).GetVersion(), 0, want)
		w.mustRead(w.nodes[0], w.rejoin(w.nodes...), 0, want)

		w.kill(w.nodes[0])
		left.disk = vfstest.NewInject(disk.CrashKeepNothing())
		w.kill(left)
		w.boot(left)
		w.boot(w.nodes[0])
		now := w.master.configure(testChunk, func(*dfsv1.ChunkConfig) { w.master.joining = nil }, w.nodes...).GetVersion()
		w.mustRead(w.nodes[0], now, 0, want)
	})
}

func TestOutlived(t *testing.T) {
	own := logEnd{exists: true, last: 3, epochs: []epoch{{5, 1}, {7, 4}}}
	other := logEnd{exists: true, last: 4, epochs: []epoch{{5, 1}}}
	for name, c := range map[string]struct {
		own, other logEnd
		caughtUp   dfs.Version
		want       bool
	}{
		"the other was left out":          {own, other, 7, true},
		"this server has restarted":       {own, other, 0, false},
		"the activation did not finish":   {own, other, 5, false},
		"this log has been shortened":     {logEnd{last: 3, epochs: []epoch{{5, 1}}}, other, 7, false},
		"the other took part":             {own, logEnd{last: 4, epochs: []epoch{{5, 1}, {7, 5}}}, 7, false},
		"the other has a later mutation":  {own, logEnd{last: 4, epochs: []epoch{{5, 1}, {9, 4}}}, 7, false},
		"the other has compacted its end": {own, logEnd{last: 4, base: 4, epochs: []epoch{{5, 1}}}, 7, false},
	} {
		if got := outlived(c.own, c.other, c.caughtUp); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
