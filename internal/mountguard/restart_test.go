package mountguard

import (
	"context"
	"testing"
	"time"
)

const unchanged = "the mount continues unchanged"

// A new worker that fails before the pause does not disturb the old one.
func TestNewWorkerIsNotPrepared(t *testing.T) {
	g, old := mounted(t, Config{})
	for want, fault := range map[string]func(*testWorker){
		"it is broken":    func(w *testWorker) { w.order("fail") },
		"exit status 0":   func(w *testWorker) { w.order("exit") },
		"signal: killed":  (*testWorker).kill,
		"respond in time": func(*testWorker) { g.expire() },
	} {
		result := g.restart(t.Context())
		next := g.next(Standby)
		fault(next)
		wantError(t, receive(t, result), want, unchanged)
		next.expect("exited")
	}
	g.stops(old)
}

func TestUnknownVersionOfStateFile(t *testing.T) {
	g, old := mounted(t, Config{})
	old.order("change the version")
	old.expect("changed")
	wantError(t, receive(t, g.restart(t.Context())), "state file has version", unchanged)
	g.stops(old)
}

func TestOldWorkerDoesNotPause(t *testing.T) {
	g, old := mounted(t, Config{})
	next, result := g.untilPause(t.Context(), old)
	old.order("refuse")
	wantError(t, receive(t, result), "it is busy", unchanged)
	next.expect("exited")

	next, result = g.untilPause(t.Context(), old)
	g.expire()
	wantError(t, receive(t, result), "does not respond", unchanged)
	next.expect("exited")
	old.order("pause")
	old.expect("resumed")
	g.stops(g.restarts(old))
}

func TestInterruptedRestart(t *testing.T) {
	g, old := mounted(t, Config{})
	ctx, interrupt := context.WithCancel(t.Context())
	next, result := g.untilPause(ctx, old)
	interrupt()
	wantError(t, receive(t, result), "canceled")
	next.expect("exited")
	old.order("pause")
	old.expect("resumed")
	g.stops(old)
}

// The guard took the late answer to one pause for that to the next, and killed a worker that had
// resumed.
func TestLateAnswerToEarlierPause(t *testing.T) {
	g, old := mounted(t, Config{})
	_, result := g.untilPause(t.Context(), old)
	g.expire()
	wantError(t, receive(t, result), unchanged)

	result = g.restart(t.Context())
	next := g.next(Standby)
	old.order("pause")
	old.expect("resumed")
	next.order("await")
	old.expect("pausing")
	old.order("refuse")
	wantError(t, receive(t, result), "it is busy", unchanged)
	g.stops(old)
}

func TestOldWorkerDiesDuringRestart(t *testing.T) {
	g, old := mounted(t, Config{})
	result := g.restart(t.Context())
	next := g.next(Standby)
	old.kill() // The guard does not wait until the new one is prepared.
	wantError(t, receive(t, result), "has died meanwhile")
	next.expect("exited")
	old = g.recovers()

	next, result = g.untilPause(t.Context(), old)
	old.kill()
	wantError(t, receive(t, result), "has died meanwhile")
	next.expect("exited")
	g.stops(g.recovers())
}

// Once the old worker is gone, its binary has to serve again.
func TestNewWorkerDoesNotServe(t *testing.T) {
	g, old := mounted(t, Config{})
	for want, fault := range map[string]func(*testWorker){
		"it is broken":    func(w *testWorker) { w.order("fail") },
		"exit status 2":   func(w *testWorker) { w.order("crash") },
		"signal: killed":  (*testWorker).kill,
		"respond in time": func(*testWorker) { g.expire() },
	} {
		next, result := g.untilPause(t.Context(), old)
		next.follow(old)
		fault(next)
		next.expect("exited")
		old = g.recovers()
		wantError(t, receive(t, result), want, "the previous binary serves again")
	}

	next, result := g.untilPause(t.Context(), old)
	next.kill()
	next.expect("exited")
	old.order("pause")
	old = g.next(Recovery)
	g.expire()
	wantError(t, receive(t, result), "does not serve yet either")
	old.order("await")
	old.expect("read")
	old.serve()
	g.stops(g.restarts(old))
}

// A worker that could not reach its masters could not be replaced either.
func TestRestartDuringRecovery(t *testing.T) {
	g, w := mounted(t, Config{})
	w.kill()
	w = g.next(Recovery)
	result := g.restart(t.Context())
	g.expire()
	next := g.next(Standby)
	next.order("await")
	w.expect("pausing")
	next.follow(w)
	next.serve()
	if err := receive(t, result); err != nil {
		t.Error(err)
	}
	g.stops(next)
}

func TestTwoRestartsAtOnce(t *testing.T) {
	g, old := mounted(t, Config{})
	next, result := g.untilPause(t.Context(), old)
	wantError(t, receive(t, g.restart(t.Context())), "another restart", "try again")
	wantError(t, receive(t, startHeir(g).result), "another restart", "try again")
	next.follow(old)
	next.serve()
	if err := receive(t, result); err != nil {
		t.Error(err)
	}
	g.stops(next)
}

func TestUnmountDuringRestart(t *testing.T) {
	t.Run("before the pause", func(t *testing.T) {
		g, old := mounted(t, Config{})
		next, result := g.untilPause(t.Context(), old)
		old.order("end")
		wantError(t, receive(t, result), "being unmounted")
		next.expect("exited")
		old.order("exit")
		if err := g.ends("aborted"); err != nil {
			t.Error(err)
		}
	})
	// The guard killed the new worker while it closed its files, and then reported a crash.
	t.Run("between the workers", func(t *testing.T) {
		g, old := mounted(t, Config{})
		next, result := g.untilPause(t.Context(), old)
		next.follow(old)
		next.order("end")
		if got := receive(t, g.ended); got != "aborted" {
			t.Errorf("the guard has %s the connection", got)
		}
		wantError(t, receive(t, result), "being unmounted")
		next.serve()
		next.order("exit")
		if err := receive(t, g.result); err != nil {
			t.Error(err)
		}
	})
	t.Run("by a signal", func(t *testing.T) {
		g, old := mounted(t, Config{})
		next, result := g.untilPause(t.Context(), old)
		g.stop()
		wantError(t, receive(t, result), "being unmounted")
		next.expect("exited")
		old.order("refuse")
		g.stops(old)
	})
}

// A later release may send a request that this guard does not know.
func TestUnknownRequest(t *testing.T) {
	g, w := mounted(t, Config{})
	l, err := g.address.dial(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer l.close()
	l.send(message{Kind: "later"})
	_, err = l.await(t.Context(), kindServing, time.After(patience))
	wantError(t, err, `does not know the request "later"`)
	g.stops(w)
}

func TestWrongAddress(t *testing.T) {
	g, w := mounted(t, Config{})
	for want, address := range map[string]Address{
		"as its guard's socket":   {Socket: socketPrefix + "/x"},
		"cannot reach":            {Socket: g.address.Socket + "x"},
		"does not belong to user": {Socket: g.address.Socket, UID: g.address.UID + 1},
	} {
		_, err := Restart(t.Context(), address, t.TempDir())
		wantError(t, err, want)
	}
	g.stops(w)
}
