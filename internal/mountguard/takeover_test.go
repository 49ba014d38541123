package mountguard

import (
	"errors"
	"testing"
)

// startHeir starts a guard that takes over from another, and changes the settings.
func startHeir(from *testGuard) *testGuard {
	from.t.Helper()
	settings := func(old []byte) ([]byte, error) { return append([]byte(`"after_`), old[1:]...), nil }
	return startGuard(from.t, Config{TakeOver: &TakeOver{From: from.address, Settings: settings}})
}

// untilHandover begins a takeover, and leads it to where the new worker has the device.
func untilHandover(from *testGuard, old *testWorker) (*testGuard, *testWorker) {
	from.t.Helper()
	heir := startHeir(from)
	next := heir.next(Standby)
	next.order("await")
	old.expect("pausing")
	next.follow(old)
	return heir, next
}

func TestTakeOver(t *testing.T) {
	g, old := mounted(t, Config{})
	heir, next := untilHandover(g, old)
	next.serve()
	receive(t, heir.ready)
	if err := g.ends("left"); err != nil {
		t.Error(err)
	}
	next.kill()
	next = heir.restarts(heir.recovers())
	if next.settings != `"after_first"` {
		t.Errorf("the settings are %s", next.settings)
	}
	heir.stops(next)
}

// A guard under a service manager stays after a takeover, and its end leaves the mount alone.
func TestIdleAfterTakeOver(t *testing.T) {
	idle := make(chan error)
	g, old := mounted(t, Config{Idle: func() error { return <-idle }})
	heir, next := untilHandover(g, old)
	next.serve()
	if got := receive(t, g.ended); got != "left" {
		t.Errorf("the guard has %s the connection", got)
	}
	next = heir.restarts(next)
	if len(g.result) > 0 {
		t.Error("the old guard has not stayed")
	}
	close(idle)
	if err := receive(t, g.result); err != nil {
		t.Error(err)
	}
	heir.stops(next)
}

func TestRefusedTakeOver(t *testing.T) {
	for want, refuse := range map[string]func(g *testGuard, old *testWorker) *testGuard{
		"wrong settings": func(g *testGuard, _ *testWorker) *testGuard {
			settings := func([]byte) ([]byte, error) { return nil, errors.New("wrong settings") }
			return startGuard(t, Config{TakeOver: &TakeOver{From: g.address, Settings: settings}})
		},
		"permission denied": func(g *testGuard, _ *testWorker) *testGuard {
			return startGuard(t, Config{TakeOver: &TakeOver{From: Address{Socket: g.address.Socket, UID: g.address.UID + 1}}})
		},
		"lacks the key": func(g *testGuard, _ *testWorker) *testGuard { // as from a container that only shares the network
			return startGuard(t, Config{TakeOver: &TakeOver{From: Address{Socket: g.address.Socket, UID: g.address.UID}}})
		},
		"it is broken": func(g *testGuard, _ *testWorker) *testGuard {
			heir := startHeir(g)
			heir.next(Standby).order("fail")
			return heir
		},
		"it is busy": func(g *testGuard, old *testWorker) *testGuard {
			heir := startHeir(g)
			heir.next(Standby).order("await")
			old.expect("pausing")
			old.order("refuse")
			return heir
		},
	} {
		g, old := mounted(t, Config{})
		wantError(t, receive(t, refuse(g, old).result), want, unchanged)
		g.stops(old)
	}
}

func TestHeirsWorkerDoesNotServe(t *testing.T) {
	g, old := mounted(t, Config{})
	heir, next := untilHandover(g, old)
	next.kill()
	old = g.recovers()
	wantError(t, heir.ends("left"), "did not become ready", "the previous binary serves again")
	g.stops(g.restarts(old))
}

func TestUnmountDuringTakeOver(t *testing.T) {
	g, old := mounted(t, Config{})
	heir, next := untilHandover(g, old)
	next.order("end")
	if err := g.ends("left"); err != nil {
		t.Error(err)
	}
	next.order("exit")
	wantError(t, heir.ends("aborted"), "being unmounted")
}
