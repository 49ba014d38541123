package garbage

import (
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/replicatest"
)

func TestUnrecordedIsBounded(t *testing.T) {
	u := newUnrecorded(5000)
	var want []chunkcalls.Item
	for i := range dfs.ChunkID(2000) {
		want = append(want, chunkcalls.Item{Chunk: 1<<40 + 300*i, Version: 7})
	}
	for range 3 { // a server that reconnects takes no more room
		u.Forget(1)
		for _, it := range want {
			u.Add(1, it)
		}
	}
	for i := range dfs.ChunkID(2000) {
		u.Add(2, chunkcalls.Item{Chunk: 1 + i, Version: 7})
	}
	waiting := u.take()
	first, second := slices.Collect(waiting[1].batches()), slices.Concat(slices.Collect(waiting[2].batches())...)
	if len(first) != 2 || !slices.Equal(slices.Concat(first...), want) || waiting[1].truncated {
		t.Errorf("the first server has %d batches, truncated: %v", len(first), waiting[1].truncated)
	}
	if len(second) != 5000-len(waiting[1].gaps) || !waiting[2].truncated {
		t.Errorf("the second server has %d replicas, truncated: %v", len(second), waiting[2].truncated)
	}
	if u.Add(2, want[1]); u.waiting[2].truncated {
		t.Error("the list is still full after it was taken")
	}
	if u.Add(2, want[0]); !u.waiting[2].truncated {
		t.Error("a replica that came out of order is forgotten")
	}
}

func TestUnrecordedHasEachReplicaOnce(t *testing.T) {
	u := newUnrecorded(100)
	for _, it := range []chunkcalls.Item{{Chunk: 1, Version: 9}, {Chunk: 1, Version: 9}, {Chunk: 2, Version: 7}} {
		u.Add(1, it)
	}
	// DropStrays would wait forever for the second lock of one chunk.
	got := slices.Concat(slices.Collect(u.take()[1].batches())...)
	if want := []chunkcalls.Item{{Chunk: 1, Version: 9}, {Chunk: 2, Version: 9}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// findUnrecorded gives strayServer replicas of version 5, and reports that they have no records.
func (w *world) findUnrecorded(ids ...dfs.ChunkID) {
	for _, id := range ids {
		w.Server(strayServer).Put(id, replicatest.Valid(5, 1))
		w.Must(w.rm.DropStrays(w.t.Context(), &Pass{Server: strayServer}, []chunkcalls.Item{{Chunk: id, Version: 5}}, Unexplained))
		w.Sleep(0)
	}
}

// holdChecks makes hash checks wait. Each call of pass lets one of them succeed.
func (w *world) holdChecks() (pass func()) {
	passed := make(chan struct{}, 2)
	w.Hook("AwaitCheck", replicatest.Until(passed))
	return func() {
		passed <- struct{}{}
		w.Sleep(0)
	}
}

func TestUnrecordedReplicasWaitForAHashCheck(t *testing.T) {
	run(t, "that began after their lookup", func(w *world) {
		pass := w.holdChecks()
		w.findUnrecorded(100, 101)
		w.expectFate(100, untouched, strayServer)
		pass()
		w.expectFate(100, discarded, strayServer)
		w.expectFate(101, untouched, strayServer)
		pass()
		w.expectFate(101, discarded, strayServer)
	})
	run(t, "and stay if it fails", func(w *world) {
		w.Hook("AwaitCheck", replicatest.Fail(dfserr.ErrCorrupt))
		w.findUnrecorded(100)
		w.expectFate(100, untouched, strayServer)
	})
	run(t, "and stay if they are newer by then", func(w *world) {
		pass := w.holdChecks()
		w.findUnrecorded(100)
		w.Server(strayServer).Put(100, replicatest.Valid(6, 1))
		pass()
		w.expectFate(100, untouched, strayServer)
	})
	run(t, "unless a new report has replaced them", func(w *world) {
		pass := w.holdChecks()
		w.findUnrecorded(100, 101)
		w.rm.Unrecorded.Forget(strayServer)
		pass()
		if n := len(w.Seen("AwaitCheck")); n != 1 {
			w.t.Errorf("%d hash checks have begun, want 1", n)
		}
	})
}

func TestRemainingUnrecordedReplicasAreReportedAgain(t *testing.T) {
	for name, c := range map[string]struct {
		ids     []dfs.ChunkID
		discard replicatest.Hook
		reports int
	}{
		"none remains":     {[]dfs.ChunkID{100, 101, 102}, nil, 0},
		"one was left out": {[]dfs.ChunkID{100, 102, 101}, nil, 1},
		"the call fails":   {[]dfs.ChunkID{100}, replicatest.Fail(dfserr.ErrBusy), 1},
	} {
		run(t, name, func(w *world) {
			w.ForgetCalls()
			w.Hook("Discard", c.discard)
			pass := w.holdChecks()
			w.findUnrecorded(c.ids...)
			pass()
			pass()
			w.Sleep(w.HeartbeatInterval)
			if got := len(w.Server(strayServer).Seen("Report")); got != c.reports {
				w.t.Errorf("the server was asked for %d chunk reports, want %d", got, c.reports)
			}
		})
	}
}
