package coder

import (
	"testing"

	"dfs/internal/dfserr"
	"dfs/master/internal/replicatest"
)

// admitOldRelease has the spare server register with a release that knows no stripes.
func (w *world) admitOldRelease() error {
	return w.coder.AdmitRelease(w.Server(spareServer).Hello(), false)
}

func TestOldReleaseIsRefused(t *testing.T) {
	runCoded(t, "while a stripe exists", func(w *world) {
		for range 2 { // only the first refusal is logged
			w.expect(w.admitOldRelease(), dfserr.ErrBusy)
		}
		w.expect(w.coder.AdmitRelease(w.Server(spareServer).Hello(), true), nil)
		w.Must(w.decode())
		w.expect(w.admitOldRelease(), nil)
	})
	run(t, "while a stripe is incomplete", func(w *world) {
		w.BeginStripe(w.id, testGoal.Code.Data, fragmentServers...)
		w.expect(w.admitOldRelease(), dfserr.ErrBusy)
	})
	run(t, "while an encode is about to begin", func(w *world) {
		w.Hook("BeginEncode", replicatest.Before(func() { w.expect(w.admitOldRelease(), dfserr.ErrBusy) }))
		w.Must(w.encode())
		w.Must(w.decode())
		w.expect(w.admitOldRelease(), nil)
	})
	run(t, "while the state cannot be read", func(w *world) {
		w.Hook("View", replicatest.Fail(dfserr.ErrClosed))
		w.expect(w.admitOldRelease(), dfserr.ErrClosed)
	})
}
