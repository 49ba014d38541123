package coherence

import (
	"errors"
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// fixture is a table with sessions 1 and 2 attached on stream 1, at index 100, and a clock.
type fixture struct {
	t *testing.T
	*Table
	now time.Time
}

func newFixture(t *testing.T) *fixture {
	now := time.Unix(1e9, 0)
	w := &fixture{t, New(PriorTerm{Last: 100}, Limits{}, now), now}
	for id := dfs.SessionID(1); id <= 2; id++ {
		w.attach(id, 1)
		w.keepAlive(id, 0, true)
	}
	return w
}

func (w *fixture) pass(d time.Duration) { w.now = w.now.Add(d) }

func (w *fixture) attach(id dfs.SessionID, stream uint64, named ...ID) (refused []ID) {
	w.t.Helper()
	_, refused, err := w.Attach(id, stream, named, w.now)
	if err != nil {
		w.t.Fatal(err)
	}
	return refused
}

// keepAlive sends a message on stream 1 that asks for a reply, and checks whether it gets one.
func (w *fixture) keepAlive(id dfs.SessionID, recalled uint64, want bool) {
	w.t.Helper()
	if answer, err := w.KeepAlive(id, 1, recalled, true, w.now); answer != want || err != nil {
		w.t.Fatalf("session %d is answered: %v, %v, want %v", id, answer, err, want)
	}
}

// confirm takes a session's notifications and confirms the recalls.
func (w *fixture) confirm(id dfs.SessionID) Notifications {
	w.t.Helper()
	news := w.TakeNotifications(id, 1)
	if _, err := w.KeepAlive(id, 1, news.Recall, false, w.now); err != nil {
		w.t.Fatal(err)
	}
	return news
}

func (w *fixture) leased(id dfs.SessionID, ino dfs.InodeID, at dfs.Index, want bool) {
	w.t.Helper()
	if got := w.Lease(id, ino, at, w.now); got != want {
		w.t.Fatalf("lease for session %d on inode %d as of %d: %v, want %v", id, ino, at, got, want)
	}
}

func (w *fixture) change(index dfs.Index, by Author, inodes ...dfs.InodeID) {
	w.Changed(Change{Index: index, By: by, Touched: inodes}, w.now)
}

func (w *fixture) counts(want Counts) {
	w.t.Helper()
	if got := w.Counts(); got != want {
		w.t.Fatalf("there are %+v, want %+v", got, want)
	}
}

// answer holds the waits of one reply.
type answer []*Wait

func (w *fixture) onCommand(index dfs.Index) answer { return w.Waits([]dfs.Index{index}, nil) }
func (w *fixture) onInode(ino dfs.InodeID) answer   { return w.Waits(nil, []dfs.InodeID{ino}) }

// released reports whether the reply may be sent.
func (a answer) released() bool {
	for _, w := range a {
		if !closed(w.Done()) {
			return false
		}
	}
	return true
}

func closed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// awaitRelease advances the clock until a reply may be sent, and returns how long that took.
func (w *fixture) awaitRelease(a answer) time.Duration {
	begun := w.now
	for {
		again := w.Expire(w.now)
		if a.released() {
			return w.now.Sub(begun)
		}
		w.pass(again)
	}
}

// Access times are sent to lease holders without a recall. A session with too many pending ones
// loses its leases instead.
func TestCacheAccesses(t *testing.T) {
	w := newFixture(t)
	accessed := func(index dfs.Index, by dfs.SessionID, ino dfs.InodeID, at int64) {
		w.Changed(Change{Index: index, Accesses: []Access{{ino, at}}, By: Author{Session: by}}, w.now)
	}
	w.leased(1, 7, 100, true)
	w.leased(2, 7, 100, true)
	accessed(101, 2, 7, 5)
	accessed(102, 2, 7, 4)
	if !w.onCommand(102).released() || !w.onInode(7).released() {
		t.Fatal("an answer waits")
	}
	if got := w.TakeNotifications(1, 1).Accesses; len(got) != 1 || got[0] != (Access{7, 5}) {
		t.Fatalf("session 1 is told %v", got)
	}
	if got := w.TakeNotifications(2, 1).Accesses; len(got) != 0 {
		t.Fatalf("the reader is told %v", got)
	}
	w.leased(1, 8, 101, true)
	accessed(103, 2, 9, 1)
	w.leased(1, 9, 102, false) // a reply that was read before the access
	w.leased(1, 9, 103, true)
	for i := range dfs.InodeID(maxPendingAccesses + 1) {
		w.leased(1, 100+i, 103, true)
		accessed(104+dfs.Index(i), 2, 100+i, 1)
	}
	if got := w.TakeNotifications(1, 1).Inodes; len(got) != 1 || got[0] != 100+maxPendingAccesses {
		t.Fatalf("recalled: %v", got)
	}
}

func TestCacheRecall(t *testing.T) {
	w := newFixture(t)
	w.leased(1, 7, 100, true)
	w.leased(2, 8, 100, true)
	w.change(101, Author{Session: 2}, 7)
	command, reader, other := w.onCommand(101), w.onInode(7), w.onInode(8)
	if command.released() || reader.released() || !other.released() {
		t.Fatalf("leaves: the command's answer %v, that of a reader of it %v, of another inode %v", command.released(), reader.released(), other.released())
	}
	w.leased(2, 7, 101, false) // under recall
	if news := w.confirm(1); news.Recall != 1 || len(news.Inodes) != 1 || news.Inodes[0] != 7 {
		t.Fatalf("recall: %+v", news)
	}
	if !command.released() || !reader.released() {
		t.Fatal("confirmed, and still waiting")
	}
	w.leased(1, 7, 100, false) // read before the change
	w.leased(1, 7, 101, true)
	w.counts(Counts{Leases: 2})
}

// The reply to a command that only read an inode under recall, such as a failed command, also
// waits.
func TestCacheRead(t *testing.T) {
	w := newFixture(t)
	w.leased(1, 7, 100, true)
	w.change(101, Author{}, 7)
	w.Changed(Change{Index: 102, Read: []dfs.InodeID{7}}, w.now)
	w.Changed(Change{Index: 103, Read: []dfs.InodeID{8}}, w.now)
	looked, others := w.onCommand(102), w.onCommand(103)
	if looked.released() || !others.released() {
		t.Fatal("the wrong one waits")
	}
	w.confirm(1)
	if !looked.released() {
		t.Fatal("still waiting")
	}
}

// While a file is being truncated, replies about it wait and no lease is granted. Another command
// on it also waits.
func TestCacheTruncation(t *testing.T) {
	w := newFixture(t)
	w.leased(1, 7, 100, true)
	w.Changed(Change{Index: 101, Touched: []dfs.InodeID{7}, Truncated: 7}, w.now)
	w.confirm(1)
	w.Changed(Change{Index: 102, Touched: []dfs.InodeID{7}, Truncated: 7}, w.now)
	reader, other := w.onInode(7), w.onInode(8)
	w.leased(2, 7, 102, false)
	w.EndTruncations([]dfs.Index{102}, false)
	w.EndTruncations([]dfs.Index{102}, false) // a retry
	w.Changed(Change{Index: 103, Read: []dfs.InodeID{7}}, w.now)
	looked := w.onCommand(103)
	if reader.released() || looked.released() || !other.released() {
		t.Fatalf("leaves: a reader's answer %v, that of a command that looked %v, of another inode %v", reader.released(), looked.released(), other.released())
	}
	w.EndTruncations([]dfs.Index{101}, true)
	if !reader.released() || !looked.released() {
		t.Fatal("the truncations are over, and somebody still waits")
	}
	w.leased(2, 7, 103, true)
	w.counts(Counts{Leases: 1})
	if done := w.TakeFinishedTruncations(); len(done) != 1 || done[0] != 102 {
		t.Fatalf("truncations that can read nothing any more: %v", done)
	}
}

func TestCacheCovers(t *testing.T) {
	w := newFixture(t)
	w.leased(1, 7, 100, true)
	w.leased(2, 7, 100, true)
	w.change(101, Author{Session: 1, Stream: 1, Covers: []uint64{7}}, 7)
	if w.confirm(1).Recall != 0 {
		t.Fatal("the session that covers the inode was told")
	}
	if w.confirm(2).Recall == 0 {
		t.Fatal("the other one was not told")
	}
	w.change(102, Author{Session: 1, Stream: 1, All: true}, 7)
	if w.confirm(1).Recall != 0 {
		t.Fatal("the session that covers everything was told")
	}
	// The author covers another inode, uses another stream, or covers too many inodes.
	for i, by := range []Author{
		{Session: 1, Stream: 1, Covers: []uint64{8}},
		{Session: 1, Stream: 2, Covers: []uint64{7}},
		{Session: 1, Stream: 1, Covers: []uint64{1, 2, 3, 4, 5, 6, 7, 8, 9}},
	} {
		index := dfs.Index(110 + i)
		w.leased(1, 7, index-1, true)
		w.change(index, by, 7)
		if w.confirm(1).Recall == 0 {
			t.Fatalf("%+v counts", by)
		}
	}
}

// Opening or finalizing a tail recalls the leases of all sessions but the sole writer.
func TestCacheTail(t *testing.T) {
	w := newFixture(t)
	for ino := dfs.InodeID(1); ino <= 3; ino++ {
		w.leased(1, ino, 100, true)
	}
	for ino := dfs.InodeID(1); ino <= 3; ino++ {
		w.Changed(Change{Index: 100 + dfs.Index(ino), Touched: []dfs.InodeID{ino}, Tail: ino, SoleWriter: dfs.SessionID(ino)}, w.now)
	}
	w.counts(Counts{Leases: 1, Blocked: 2, Waits: 2})
	w.change(110, Author{}, 1)
	w.counts(Counts{Blocked: 3, Waits: 3})
}

// An unresponsive session delays a change until it can no longer trust its cache, and no longer.
func TestCacheLapse(t *testing.T) {
	w := newFixture(t)
	w.leased(1, 7, 100, true)
	w.pass(time.Second)
	w.change(101, Author{}, 7)
	if d := w.awaitRelease(w.onCommand(101)); d < dfs.CacheWait-time.Second || d > dfs.CacheWait-time.Second+10*time.Millisecond {
		t.Fatalf("waited %v for a session last heard of 1 s before", d)
	}
	w.leased(1, 8, 101, false) // it has lapsed
	// The next change of an inode that it had leased does not wait.
	w.change(102, Author{}, 7)
	if !w.onCommand(102).released() {
		t.Fatal("waits for a session that has lapsed")
	}
	w.keepAlive(1, 0, true)
	w.leased(1, 8, 102, true)
}

// Keep-alive messages extend the wait, unless the session fails to confirm the recall.
func TestCacheUnconfirmedRecall(t *testing.T) {
	w := newFixture(t)
	w.leased(1, 7, 100, true)
	w.change(101, Author{}, 7)
	begun, waiting := w.now, w.onCommand(101)
	w.TakeNotifications(1, 1)
	w.pass(ConfirmTimeout)
	w.keepAlive(1, 0, true)
	w.pass(time.Second)
	w.keepAlive(1, 0, false)
	w.awaitRelease(waiting)
	if d := w.now.Sub(begun); d > ConfirmTimeout+dfs.CacheWait+10*time.Millisecond {
		t.Fatalf("waited %v", d)
	}
	w.keepAlive(1, 0, true) // it has lapsed, and detects that itself
}

// The leader closes a stream that never confirms.
func TestCacheStreamNeverConfirms(t *testing.T) {
	w := newFixture(t)
	w.leased(1, 7, 100, true)
	w.change(101, Author{}, 7)
	w.pass(ConfirmTimeout)
	w.keepAlive(1, 0, true)
	w.pass(dfs.CacheWait) // its trust ends only now
	if _, err := w.KeepAlive(1, 1, 0, true, w.now); !errors.Is(err, dfserr.ErrBusy) {
		t.Fatalf("it may go on: %v", err)
	}
}

func TestCacheStreams(t *testing.T) {
	w := newFixture(t)
	w.leased(1, 7, 100, true)
	w.change(101, Author{}, 7)
	waiting := w.onCommand(101)
	w.leased(1, 8, 101, true)
	w.attach(1, 2) // it holds nothing
	if !waiting.released() {
		t.Fatal("waits for what was held under an earlier stream")
	}
	w.counts(Counts{})
	if _, err := w.KeepAlive(1, 1, 0, true, w.now); !errors.Is(err, dfserr.ErrBusy) {
		t.Fatalf("a message of an earlier stream: %v", err)
	}
	w.leased(1, 7, 101, true)
	w.change(102, Author{}, 7)
	if news := w.TakeNotifications(1, 1); news.Recall != 0 {
		t.Fatalf("an earlier stream takes %+v", news)
	}
	w.EndSession(1)
	w.leased(1, 7, 102, false)
	w.counts(Counts{})
}

// An older stream whose first message arrives late changes nothing: the session may by now hold
// delegations that the message does not name.
func TestCacheLateStream(t *testing.T) {
	w := newFixture(t)
	w.attach(1, 3)
	r, _ := w.BeginGrant(7, 1, w.now)
	if !w.FinishGrant(r, 101, w.now) {
		t.Fatal("no right")
	}
	w.leased(1, 8, 100, true)
	if _, _, err := w.Attach(1, 2, nil, w.now); !errors.Is(err, dfserr.ErrBusy) {
		t.Fatalf("an earlier stream that comes late: %v", err)
	}
	w.counts(Counts{Leases: 1, Delegations: 1})
}

// After a leader change, replies wait until no session can trust a lease from the previous leader.
func TestCacheNewTerm(t *testing.T) {
	for name, c := range map[string]struct {
		unknown []dfs.SessionID
		do      func(w *Table)
		want    bool
	}{
		"no sessions":     {nil, func(*Table) {}, true},
		"silent sessions": {[]dfs.SessionID{1, 2}, func(*Table) {}, false},
		"one is silent":   {[]dfs.SessionID{1, 2}, func(w *Table) { _, _, _ = w.Attach(1, 5, nil, time.Unix(1e9, 0)) }, false},
		"all have come":   {[]dfs.SessionID{1, 2}, func(w *Table) { _, _, _ = w.Attach(1, 5, nil, time.Unix(1e9, 0)); w.EndSession(2) }, true},
		"outlasted":       {[]dfs.SessionID{1, 2}, (*Table).EndGracePeriod, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := New(PriorTerm{Sessions: c.unknown}, Limits{}, time.Unix(1e9, 0))
			c.do(w)
			if got := closed(w.Ready()); got != c.want {
				t.Fatalf("ready: %v, want %v", got, c.want)
			}
			w.EndGracePeriod()
		})
	}
}

// During the grace period, only replies that a lease from an earlier term could contradict wait.
func TestCachePriorTerm(t *testing.T) {
	type answer struct {
		commands []dfs.Index
		inodes   []dfs.InodeID
	}
	now := time.Unix(1e9, 0)
	w := &fixture{t, New(PriorTerm{Sessions: []dfs.SessionID{1, 2}, Last: 100, Recalled: 90}, Limits{}, now), now}
	w.attach(2, 5)
	w.change(101, Author{Session: 2}, 7)
	w.Changed(Change{Index: 102, Read: []dfs.InodeID{7}}, w.now)
	w.Changed(Change{Index: 103, Read: []dfs.InodeID{8}}, w.now)
	w.Recall(9, 2, w.now)
	for name, c := range map[string]struct {
		answer
		look []dfs.InodeID
		wait bool
	}{
		"an inode":                             {answer{nil, []dfs.InodeID{8}}, []dfs.InodeID{8}, false},
		"one that was changed":                 {answer{nil, []dfs.InodeID{8, 7}}, nil, true},
		"one that is about to be":              {answer{nil, []dfs.InodeID{9}}, nil, true},
		"a change":                             {answer{[]dfs.Index{101}, nil}, nil, true},
		"a refusal because of one":             {answer{[]dfs.Index{102}, nil}, nil, true},
		"another refusal":                      {answer{[]dfs.Index{103}, nil}, []dfs.InodeID{8}, false},
		"a repetition of what was not told":    {answer{[]dfs.Index{91}, nil}, nil, true},
		"a repetition of what all have known":  {answer{[]dfs.Index{90}, nil}, nil, false},
		"a command that has looked at nothing": {answer{[]dfs.Index{104}, nil}, nil, false},
	} {
		look, wait := w.DependsOnPriorTerm(c.commands, c.inodes)
		if wait != c.wait || !wait && !slices.Equal(look, c.look) {
			t.Errorf("%s: look at %v, wait: %v; want %v, %v", name, look, wait, c.look, c.wait)
		}
	}
	if closed(w.Reconnected(1)) || w.Reconnected(2) != nil || w.Recalled() != 90 {
		t.Errorf("session 1 has come: %v, session 2 has: %v, recalled up to %d", closed(w.Reconnected(1)), w.Reconnected(2) == nil, w.Recalled())
	}
	came := w.Reconnected(1)
	w.EndGracePeriod()
	if _, wait := w.DependsOnPriorTerm([]dfs.Index{101}, []dfs.InodeID{7}); wait || !closed(came) || w.Recalled() != 103 {
		t.Errorf("after all: wait: %v, session 1 is waited for: %v, recalled up to %d", wait, !closed(came), w.Recalled())
	}
	// From now on only this term's recalls matter.
	w.leased(2, 7, 103, true)
	w.change(104, Author{}, 7)
	w.change(105, Author{}, 8)
	if got := w.Recalled(); got != 103 {
		t.Errorf("recalled up to %d while a recall for 104 is under way", got)
	}
	w.attach(2, 6)
	if got := w.Recalled(); got != 105 {
		t.Errorf("recalled up to %d, want 105", got)
	}
}

func TestCacheBounds(t *testing.T) {
	w := newFixture(t)
	for i := range maxSessionLeases {
		w.leased(1, dfs.InodeID(i+10), 100, true)
	}
	w.leased(1, 5, 100, false)
	if news := w.confirm(1); len(news.Inodes) != maxSessionLeases/recallShare+1 || news.Inodes[0] != 10 {
		t.Fatalf("%d inodes are called back, the first is %d", len(news.Inodes), news.Inodes[0])
	}
	w.leased(1, 5, 100, true)
	// An inode counts as changed if the table has forgotten the changes since it was read.
	for i := range maxRecentChanges + 1 {
		w.change(dfs.Index(200+i), Author{}, dfs.InodeID(1e6+i))
	}
	w.leased(2, 6, 199, false)
	w.leased(2, 6, 200, true)
}
