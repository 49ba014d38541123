package chunkserver

import (
	"testing"

	"dfs/internal/dfs"
)

// A replica returns with a mutation that was never acknowledged, after the others have been active
// without it. Its log is the longest, but adopting it would change a snapshot.
func TestRejoiningReplicaRevivesNoMutation(t *testing.T) {
	inBubble(t, 3, nil, func(w *world) {
		old, want := w.master.configure(testChunk, nil, w.nodes...).GetVersion(), text(1, 3000)
		w.retry(0, want, 9, 1)
		left, err := w.nodes[2].srv().store().Replica(testChunk)
		if err == nil {
			err = left.Append(mutation(dfs.Version(old), 2, 0, []byte("ghost"), 9, 2))
		}
		if err != nil {
			t.Fatal(err)
		}
		without := w.master.configure(testChunk, nil, w.nodes[:2]...).GetVersion()
		w.mustRead(w.nodes[1], without, 0, want)
		asOf := w.snapshot()
		w.mustReadAsOf(asOf, want, w.nodes[:2]...)

		now := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.mustRead(w.nodes[2], now, 0, want)
		w.mustReadAsOf(asOf, want, w.nodes...)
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
