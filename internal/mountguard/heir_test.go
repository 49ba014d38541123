package mountguard

import (
	"testing"
	"time"
)

// scriptedHeir plays the part of a new guard.
type scriptedHeir struct {
	*link
	t *testing.T
}

// askForMount asks the guard for a takeover. The caller closes the link.
func (g *testGuard) askForMount(key string) scriptedHeir {
	g.t.Helper()
	l, err := g.address.dial(g.t.Context(), "")
	if err != nil {
		g.t.Fatal(err)
	}
	l.send(message{Kind: kindTakeOver, Guard: Address{Key: key}})
	return scriptedHeir{l, g.t}
}

// answer waits for a message of one kind, or for the guard's error.
func (h scriptedHeir) answer(want kind) error {
	m, err := h.await(h.t.Context(), want, time.After(patience))
	m.discard()
	return err
}

func (h scriptedHeir) expect(want kind) {
	h.t.Helper()
	if err := h.answer(want); err != nil {
		h.t.Fatal(err)
	}
}

// offered begins a takeover, and leads it to where the heir has the offer.
func (g *testGuard) offered() scriptedHeir {
	g.t.Helper()
	h := g.askForMount(g.address.Key)
	h.expect(kindOffer)
	return h
}

func (h scriptedHeir) askToPause(old *testWorker) {
	h.t.Helper()
	h.send(message{Kind: kindPause})
	old.expect("pausing")
}

// retire leads a takeover from the offer to where the old worker has exited.
func (h scriptedHeir) retire(old *testWorker) {
	h.t.Helper()
	h.askToPause(old)
	old.order("pause")
	old.expect("exited")
}

func TestHeirDiesAtEachStep(t *testing.T) {
	for name, step := range map[string]struct {
		reach    func(scriptedHeir, *testWorker)
		survivor func(g *testGuard, old *testWorker) *testWorker
		want     string
	}{
		"after the offer": {
			reach:    func(scriptedHeir, *testWorker) {},
			survivor: func(_ *testGuard, old *testWorker) *testWorker { return old },
			want:     unchanged,
		},
		"during the pause": {
			reach:    scriptedHeir.askToPause,
			survivor: func(_ *testGuard, old *testWorker) *testWorker { old.order("refuse"); return old },
			want:     unchanged,
		},
		"between the workers": {
			reach:    scriptedHeir.retire,
			survivor: func(g *testGuard, _ *testWorker) *testWorker { return g.recovers() },
			want:     "the previous binary serves again",
		},
	} {
		t.Run(name, func(t *testing.T) {
			g, w := mounted(t, Config{})
			// The first heir closes only its own direction. The guard takes that for its death, but
			// the test still gets the answer, after which the guard accepts the second heir.
			first := g.offered()
			defer first.close()
			step.reach(first, w)
			if err := first.conn.CloseWrite(); err != nil {
				t.Fatal(err)
			}
			w = step.survivor(g, w)
			wantError(t, first.answer(kindServing), step.want)

			second := g.offered()
			step.reach(second, w)
			second.close()
			g.stops(step.survivor(g, w))
		})
	}
}

// The heir is stopped, as by Ctrl-Z, when it has just got the connection.
func TestHeirStopsResponding(t *testing.T) {
	g, w := mounted(t, Config{})
	heir := g.offered()
	defer heir.close()
	heir.retire(w)
	heir.expect(kindStart)
	g.expire()
	w = g.recovers()
	wantError(t, heir.answer(kindServing), "has stopped responding", "the previous binary serves again")
	g.stops(w)
}
