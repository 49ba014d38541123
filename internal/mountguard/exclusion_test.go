package mountguard

import (
	"context"
	"testing"
)

// These tests check who is kept from serving a mount.

func TestTakeOverNeedsTheKey(t *testing.T) {
	g, w := mounted(t, Config{})
	key := g.address.Key
	for _, wrong := range []string{"", key[:len(key)-1], key[:len(key)-1] + "?", key + "A"} {
		heir := g.askForMount(wrong)
		wantError(t, heir.answer(kindOffer), "lacks the key", unchanged)
		heir.close()
	}
	g.offered().close()
	g.stops(w)
}

// A stopped heir continues after the old guard has given up on it and recovered. Both guards have
// the connection then, and only the lock on the state file keeps two workers from serving.
func TestLateWorkerDoesNotServe(t *testing.T) {
	g, w := mounted(t, Config{})
	stopped := make(chan struct{})
	continued, letContinue := context.WithCancel(t.Context())
	defer letContinue()
	heir := startGuard(t, Config{
		TakeOver: &TakeOver{From: g.address, Settings: func(old []byte) ([]byte, error) { return old, nil }},
		Hold: func(int) (Connection, error) {
			close(stopped)
			<-continued.Done()
			return nil, nil
		},
	})
	late := heir.next(Standby)
	late.order("await")
	w.expect("pausing")
	w.order("pause")
	receive(t, stopped)
	g.expire()
	w = g.recovers()

	letContinue()
	late.expect("exited") // without having read from the device
	wantError(t, heir.ends("left"), "the previous binary serves again")
	g.stops(w)
}

// If the heir's worker gets the lock first, the old guard waits for it beyond its timeout.
func TestSlowWorkerKeepsItsTurn(t *testing.T) {
	g, old := mounted(t, Config{})
	heir, next := untilHandover(g, old)
	g.expire()
	next.serve()
	if err := g.ends("left"); err != nil {
		t.Error(err)
	}
	heir.stops(next)
}
