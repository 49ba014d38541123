package coherence

import (
	"testing"
	"time"

	"dfs/internal/dfs"
)

// One of 10,000 holders is frozen during a recall. The change waits for that holder's lease and no
// longer, other changes go on, and the frozen holder delays no later change.
func TestRecallWithFrozenHolder(t *testing.T) {
	const (
		holders = 10_000
		frozen  = dfs.SessionID(4321)
		shared  = dfs.InodeID(7)
		later   = dfs.InodeID(8)
		other   = dfs.InodeID(9) // the frozen session has no lease on it
	)
	w := newFixture(t)
	eachRunning := func(do func(id dfs.SessionID)) {
		for id := dfs.SessionID(1); id <= holders; id++ {
			if id != frozen {
				do(id)
			}
		}
	}
	confirmAll := func() {
		eachRunning(func(id dfs.SessionID) { w.keepAlive(id, w.TakeNotifications(id, 1).Recall, true) })
	}
	for id := dfs.SessionID(1); id <= holders; id++ {
		if id > 2 {
			w.attach(id, 1)
		}
		w.leased(id, shared, 100, true)
		w.leased(id, later, 100, true)
	}
	eachRunning(func(id dfs.SessionID) { w.leased(id, other, 100, true) })
	lapsesAt := w.now.Add(dfs.CacheWait)

	w.pass(time.Second)
	w.change(101, Author{}, shared)
	change := w.onCommand(101)
	confirmAll()
	var readers answer
	eachRunning(func(dfs.SessionID) {
		readers = append(readers, w.onInode(shared)...)
		w.Expire(w.now)
	})
	if change.released() || len(readers) != holders-1 {
		t.Fatalf("the change is released: %v; %d readers wait", change.released(), len(readers))
	}
	if len(w.expiries) > holders {
		t.Fatalf("%d entries for %d sessions wait to expire", len(w.expiries), holders)
	}

	w.change(102, Author{}, other)
	unrelated := w.onCommand(102)
	if confirmAll(); !unrelated.released() {
		t.Fatal("a change waits for a session that has no lease on its inode")
	}

	w.awaitRelease(change)
	if late := w.now.Sub(lapsesAt); late <= 0 || late > time.Millisecond || !readers.released() {
		t.Fatalf("the change ends %v after the frozen session's lease; readers released: %v", late, readers.released())
	}

	w.change(103, Author{}, later)
	next := w.onCommand(103)
	if confirmAll(); !next.released() {
		t.Fatal("the frozen session delays a second change")
	}
	w.counts(Counts{})
	if w.Expire(w.now); len(w.expiries) > 0 {
		t.Errorf("%d sessions still wait to expire", len(w.expiries))
	}
}

// A session that was renewed after its recall began does not hide one that lapses earlier.
func TestExpireAfterRenewal(t *testing.T) {
	w := newFixture(t)
	w.pass(time.Second)
	w.keepAlive(2, 0, true)
	w.leased(1, 7, 100, true)
	w.leased(2, 8, 100, true)
	w.change(101, Author{}, 7)
	w.change(102, Author{}, 8)
	w.pass(ConfirmTimeout)
	w.keepAlive(1, 0, true)
	if got, want := w.awaitRelease(w.onCommand(102)), dfs.CacheWait-ConfirmTimeout+time.Millisecond; got != want {
		t.Errorf("the change waits %v, want %v", got, want)
	}
	if w.onCommand(101).released() {
		t.Error("a change does not wait for the renewed session")
	}
}

// The table keeps its limits, and a session that reconnects ends only its own delegations.
func TestLimits(t *testing.T) {
	w := newFixture(t)
	w.limits = Limits{Leases: 2, Delegations: MaxSessionDelegations + 1}
	w.leased(1, 7, 100, true)
	w.leased(1, 8, 100, true)
	w.leased(2, 9, 100, false)

	ino := dfs.InodeID(100)
	grant := func(id dfs.SessionID) bool {
		ino++
		r, _ := w.BeginGrant(ino, id, w.now)
		return r != nil && w.FinishGrant(r, 100, w.now)
	}
	for _, c := range []struct {
		id   dfs.SessionID
		want int
	}{{1, MaxSessionDelegations}, {2, 1}} {
		got := 0
		for got <= c.want && grant(c.id) {
			got++
		}
		if got != c.want {
			t.Fatalf("session %d gets %d delegations, want %d", c.id, got, c.want)
		}
	}
	w.attach(1, 2)
	w.counts(Counts{Delegations: 1})
	if len(w.delegationsOf) != 1 {
		t.Errorf("%d sessions are listed as holders, want 1", len(w.delegationsOf))
	}
}
