package coherence

import (
	"errors"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

func TestWithhold(t *testing.T) {
	w, dirs := newFixture(t), []dfs.InodeID{7}
	first, second := w.Withhold(dirs, 1), w.Withhold(dirs, 1)
	w.leased(1, 7, 100, true)
	first()
	w.leased(2, 7, 100, false)
	second()
	w.leased(2, 7, 100, true)
}

func TestNames(t *testing.T) {
	w, dirs := newFixture(t), []dfs.InodeID{7}
	named := func(forgotten, kept []dfs.InodeID, known bool) {
		t.Helper()
		if err := w.UpdateKernelNames(2, 1, forgotten, kept, w.now); err != nil || w.CachedByOthers(7, 1, w.now) != known || w.CachedByOthers(7, 2, w.now) {
			t.Fatalf("%v; others know it: %v, want %v", err, w.CachedByOthers(7, 1, w.now), known)
		}
	}
	named(nil, dirs, true)
	if len(w.InvalidateKernelNames(dirs, 2, w.now)) > 0 {
		t.Error("a session is asked about its own change")
	}
	gone := w.InvalidateKernelNames(dirs, 1, w.now)
	if asked := w.TakeNotifications(2, 1).Names; len(gone) != 1 || !slices.Equal(asked, dirs) {
		t.Fatalf("%d waits, and the question is for %v", len(gone), asked)
	}
	if err := w.UpdateKernelNames(2, 9, dirs, nil, w.now); err != nil || !w.CachedByOthers(7, 1, w.now) {
		t.Errorf("the answer on another stream counts: %v", err)
	}
	named(dirs, nil, false)
	<-gone[0]
	named(dirs, dirs, true) // the kernel has cached the name again
	w.pass(dfs.NameKept)
	named(nil, nil, false)
	if len(w.InvalidateKernelNames(dirs, 1, w.now))+len(w.kernelNames.byDir)+len(w.kernelNames.order)+len(w.kernelNames.count) > 0 {
		t.Errorf("left when all is over: %+v", w.kernelNames)
	}
	if err := w.UpdateKernelNames(2, 1, nil, make([]dfs.InodeID, maxKernelNames+1), w.now); !errors.Is(err, dfserr.ErrBusy) {
		t.Errorf("too many: %v", err)
	}
}
