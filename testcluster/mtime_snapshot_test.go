package testcluster

import (
	"testing"
	"time"

	"dfs/internal/suite"
)

// A snapshot had new bytes under the time that a client had seen with the old ones.
func TestSnapshotDatesAReopenedFile(t *testing.T) {
	suite.Long(t)
	type r = timeRig
	type steps = []func(*r)
	earlier := func(r *r) { takeOfD(r.ctx, r.T, r.other, "earlier"); r.write() }
	for name, c := range map[string]struct{ before, after steps }{ // around the look
		"reopened":            {steps{(*r).close}, steps{(*r).open}},
		"with an open tail":   {steps{(*r).otherCloses, (*r).close}, steps{(*r).open}},
		"after a snapshot":    {steps{earlier, (*r).close}, steps{(*r).open}},
		"seen after a record": {steps{earlier, (*r).record}, nil},
		"new leader":          {nil, steps{(*r).restartMaster}},
	} {
		t.Run(name, func(t *testing.T) {
			withTimeRig(t, func(r *timeRig) {
				run := func(all steps) {
					for _, step := range all {
						step(r)
					}
				}
				snapshot := func(name string) time.Time {
					takeOfD(r.ctx, t, r.other, name)
					return mtimeOf(r.ctx, t, r.other, "/d/.snapshot/"+name+"/f")
				}
				run(c.before)
				seen := r.stat()
				run(c.after)
				time.Sleep(10 * time.Second)
				r.write()
				if first, idle := snapshot("a"), snapshot("b"); !first.After(seen) || !idle.Equal(first) {
					t.Errorf("the snapshots have %v and %v, and the time was %v before the write", first, idle, seen)
				}
			})
		})
	}
}
