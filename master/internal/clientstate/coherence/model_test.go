package coherence

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"dfs/internal/dfs"
)

// model simulates a leader and clients that follow the protocol, on a network that delays and loses
// messages. After each step it checks that no client serves cached data that a reply to any client
// has contradicted, and that a client that uses write-back has the inode exclusively.
type model struct {
	*rapid.T
	*Table
	now       time.Time
	began     time.Time // start of the term
	term      int
	stream    uint64                    // the last stream number issued
	index     dfs.Index                 // the last command
	version   map[dfs.InodeID]dfs.Index // replicated state: the last change
	delegated map[dfs.InodeID]*holder   // replicated state: the delegations
	revealed  map[dfs.InodeID]dfs.Index // the latest change that a reply has revealed
	clients   []*client
	later     []func()                                    // continuations of calls in progress; each runs at some later step
	answers   []*modelAnswer                              // replies that are not sent yet
	asked     map[dfs.InodeID]map[dfs.SessionID]time.Time // when each session last asked about an inode
	repeat    []func()                                    // retries of changes whose outcome the client does not know
	recalled  dfs.Index                                   // the result of Recalled that the master has persisted
	fences    []*Delegation                               // delegations whose holders timed out

	saw map[string]int
}

type holder struct {
	ID
	by dfs.SessionID
}

// client is one session as its client sees it.
type client struct {
	id          dfs.SessionID
	term        int
	stream      uint64
	trust       time.Time                 // end of its trust period
	cache       map[dfs.InodeID]dfs.Index // cached inodes, each with the last change that it knows
	forgot      map[dfs.InodeID]int       // invalidations of each inode
	gaps        int                       // invalidations of the whole cache
	changing    map[dfs.InodeID]bool      // a change is in flight, so the inode is not served from the cache
	delegations map[dfs.InodeID]dfs.Index // the delegations that it uses
	unsure      map[dfs.InodeID]dfs.Index // delegations that it no longer trusts
	recalled    uint64                    // the last recall that it has processed
	returned    []ID                      // delegations that it has given up but not yet reported
	inbox       []Notifications           // in flight to the client
	outbox      []message                 // in flight from the client
}

type message struct {
	stream, recalled uint64
	returned         []ID
	sentAt           time.Time
}

// modelAnswer is a reply that is sent once all its waits have ended.
type modelAnswer struct {
	waits []*Wait
	early bool        // it waits for Ready
	right *Delegation // or for the end of this delegation
	leave func()
}

// trustFor is the longest that a client trusts its cache, by the master's clock. The client's clock
// may be slow.
const trustFor = dfs.CacheTrust * 4 / 3

func (m *model) trusts(c *client) bool {
	if m.now.Before(c.trust) {
		return true
	}
	c.dropTrust()
	return false
}

// dropTrust makes a client stop trusting its leases and delegations.
func (c *client) dropTrust() {
	c.trust = time.Time{}
	clear(c.cache)
	c.gaps++
	maps.Copy(c.unsure, c.delegations)
	clear(c.delegations)
}

// moment returns the invalidation counters for an inode. If they change while a request is in
// flight, the client must not cache the reply.
func (c *client) moment(ino dfs.InodeID) [2]int { return [2]int{c.gaps, c.forgot[ino]} }

func (c *client) forget(ino dfs.InodeID) {
	delete(c.cache, ino)
	c.forgot[ino]++
}

// anyClient prefers the first client, because a client gets delegations only if it is the only user
// for a while.
func (m *model) anyClient() *client {
	return m.clients[max(0, rapid.IntRange(-5, 2).Draw(m.T, "client"))]
}

func (m *model) anyInode() dfs.InodeID {
	return dfs.InodeID(rapid.IntRange(1, 2).Draw(m.T, "inode"))
}

// connected reports whether the client has a stream to the current leader.
func (m *model) connected(c *client) bool { return c.term == m.term && c.stream != 0 }

// attach makes a client start a stream.
func (m *model) attach(c *client) {
	c.dropTrust()
	m.stream++
	c.stream, c.term, c.recalled, c.inbox, c.outbox, c.returned = m.stream, m.term, 0, nil, nil, nil
	var named []ID
	for _, ino := range slices.Sorted(maps.Keys(c.unsure)) {
		id := ID{ino, c.unsure[ino]}
		if b := m.delegated[ino]; b != nil && b.ID == id && b.by == c.id {
			named = append(named, id)
		}
	}
	clear(c.unsure)
	clear(c.changing)
	_, refused, err := m.Attach(c.id, c.stream, named, m.now)
	if err != nil {
		m.Fatal(err)
	}
	for _, id := range named {
		if !slices.Contains(refused, id) {
			c.returned = append(c.returned, id) // once its pending changes are flushed
		}
	}
	c.outbox = append(c.outbox, message{stream: c.stream, sentAt: m.now})
	m.saw["streams"]++
}

// deliver delivers a client's next message to the leader.
func (m *model) deliver(c *client) {
	if len(c.outbox) == 0 || !m.connected(c) {
		return
	}
	msg := c.outbox[0]
	c.outbox = c.outbox[1:]
	m.Returned(c.id, msg.returned, m.now)
	answer, err := m.KeepAlive(c.id, msg.stream, msg.recalled, true, m.now)
	if err != nil {
		c.dropTrust()
		c.stream = 0
		return
	}
	if until := msg.sentAt.Add(trustFor); answer && until.After(c.trust) && rapid.IntRange(0, 9).Draw(m.T, "lost") > 0 {
		m.trusts(c) // grants from before a lapse are never trusted again
		c.trust = until
	}
}

// read makes a client process the leader's notifications.
func (m *model) read(c *client) {
	if len(c.inbox) == 0 {
		return
	}
	news := c.inbox[0]
	c.inbox = c.inbox[1:]
	for _, ino := range news.Inodes {
		c.forget(ino)
	}
	c.recalled = max(c.recalled, news.Recall)
	for _, id := range news.Delegations {
		delete(c.delegations, id.Inode)
		c.returned = append(c.returned, id)
	}
}

// needsGrace reports whether a reply must wait for the end of the grace period.
func (m *model) needsGrace(commands []dfs.Index, inodes []dfs.InodeID) bool {
	look, wait := m.DependsOnPriorTerm(commands, inodes)
	wait = wait || slices.ContainsFunc(look, func(ino dfs.InodeID) bool { return m.version[ino] > m.prior.Recalled })
	if !wait && !closed(m.Ready()) {
		m.saw["early answers"]++
	}
	return wait
}

// answer sends a reply to a client as soon as it may. The reply reveals an inode's last change.
func (m *model) answer(c *client, ino dfs.InodeID, asked [2]int, tells dfs.Index, commands []dfs.Index, inodes []dfs.InodeID, keep func()) {
	m.answers = append(m.answers, &modelAnswer{waits: m.Waits(commands, inodes), early: m.needsGrace(commands, inodes), leave: func() {
		m.revealed[ino] = max(m.revealed[ino], tells)
		if m.trusts(c) && c.moment(ino) == asked {
			keep()
		}
		m.saw["answers"]++
	}})
}

// whenExclusive calls then once no other client holds a delegation on the inode.
func (m *model) whenExclusive(c *client, ino dfs.InodeID, then func()) {
	if m.asked[ino] == nil {
		m.asked[ino] = map[dfs.SessionID]time.Time{}
	}
	if has := m.delegations[ino]; has == nil || has.Holder != c.id { // otherwise it has an open handle, which counts instead
		m.asked[ino][c.id] = m.now
	}
	r := m.RecallForRequest(ino, c.id, m.now)
	if b := m.delegated[ino]; r == nil && b != nil && b.by != c.id && !m.HasSession(b.by) {
		r = m.Inherit(b.ID, b.by)
	}
	checked := func() {
		for _, other := range m.clients {
			if _, has := other.delegations[ino]; has && other != c && m.trusts(other) {
				m.Fatalf("session %d looks at inode %d, which session %d changes behind", c.id, ino, other.id)
			}
		}
		then()
	}
	if r == nil {
		checked()
		return
	}
	m.saw["waits for a right"]++
	m.answers = append(m.answers, &modelAnswer{right: r, leave: checked})
}

// ask makes a client request an inode, which it may then cache.
func (m *model) ask(c *client, ino dfs.InodeID) {
	asked := c.moment(ino)
	m.whenExclusive(c, ino, func() {
		version, at := m.version[ino], m.index
		m.later = append(m.later, func() {
			leased := m.Lease(c.id, ino, at, m.now)
			m.answer(c, ino, asked, version, nil, []dfs.InodeID{ino}, func() {
				if leased && !c.changing[ino] {
					c.cache[ino] = version
					m.saw["leases"]++
				}
			})
		})
	})
}

// try makes a client attempt a change that fails because of the inode's state.
func (m *model) try(c *client, ino dfs.InodeID) {
	m.whenExclusive(c, ino, func() {
		m.index++
		m.Changed(Change{Index: m.index, By: Author{Session: c.id}, Read: []dfs.InodeID{ino}}, m.now)
		m.answer(c, ino, c.moment(ino), m.version[ino], []dfs.Index{m.index}, nil, func() {})
	})
}

// change makes a client change an inode by a command. A client that caches the inode may keep it
// cached.
func (m *model) change(c *client, ino dfs.InodeID) {
	if c.changing[ino] {
		return
	}
	_, known := c.cache[ino]
	known = known && m.trusts(c)
	c.forget(ino)
	c.changing[ino] = true
	by, asked := Author{Session: c.id, Stream: c.stream}, c.moment(ino)
	if known {
		by.Covers = []uint64{uint64(ino)}
	}
	m.whenExclusive(c, ino, func() {
		m.later = append(m.later, func() {
			m.index++
			index := m.index
			m.version[ino] = index
			m.Changed(Change{Index: index, By: by, Touched: []dfs.InodeID{ino}}, m.now)
			m.repeat = append(m.repeat, func() { // retrying answered calls too is equivalent
				m.answer(c, ino, asked, index, []dfs.Index{index}, nil, func() {})
			})
			m.answer(c, ino, asked, index, []dfs.Index{index}, nil, func() {
				c.forget(ino) // drop what it has requested meanwhile
				delete(c.changing, ino)
				if known {
					c.cache[ino] = index
					m.saw["covered changes"]++
				}
			})
		})
	})
}

// offer grants a client a delegation on an inode.
func (m *model) offer(c *client, ino dfs.InodeID) {
	asked := c.moment(ino)
	m.whenExclusive(c, ino, func() {
		if !m.connected(c) || !m.OnStream(c.id, c.stream, m.now) {
			return
		}
		r, _ := m.BeginGrant(ino, c.id, m.now)
		if r == nil {
			return
		}
		for by, at := range m.asked[ino] {
			if by != c.id && m.now.Sub(at) < MaxLocationAge {
				m.Fatalf("session %d may change inode %d behind, about which session %d has asked %v ago", c.id, ino, by, m.now.Sub(at))
			}
		}
		m.later = append(m.later, func() {
			m.index++
			id := ID{ino, m.index}
			m.delegated[ino] = &holder{id, c.id}
			m.Changed(Change{Index: m.index, Touched: []dfs.InodeID{ino}, Tail: ino, SoleWriter: c.id}, m.now)
			m.Recall(ino, c.id, m.now)
			if !m.FinishGrant(r, id.Number, m.now) {
				return
			}
			m.answer(c, ino, asked, 0, []dfs.Index{id.Number}, []dfs.InodeID{ino}, func() {
				c.delegations[ino] = id.Number
				m.saw["rights"]++
			})
		})
	})
}

// restart starts a new term, without the clients' knowledge.
func (m *model) restart() {
	m.term++
	m.began, m.later, m.answers, m.fences = m.now, nil, nil, nil
	var ids []dfs.SessionID
	for _, c := range m.clients {
		ids = append(ids, c.id)
	}
	m.Table = New(PriorTerm{Sessions: ids, Last: m.index, Recalled: m.recalled}, Limits{}, m.now)
	clear(m.asked)
	m.saw["reigns"]++
}

// pass advances the clock and runs the leader's timers.
func (m *model) pass(d time.Duration) {
	m.now = m.now.Add(d)
	m.Expire(m.now)
	if m.now.Sub(m.began) >= dfs.CacheWait {
		m.EndGracePeriod()
	}
	for _, a := range m.answers {
		if a.right == nil || closed(a.right.Done()) {
			continue
		}
		if _, silent := m.CheckHolder(a.right, m.now); silent {
			m.fences = append(m.fences, a.right)
			m.saw["silent holders"]++
		}
	}
}

// fence voids the unfinished changes of a holder that has timed out.
func (m *model) fence() {
	if len(m.fences) == 0 {
		return
	}
	r := m.fences[0]
	m.fences = m.fences[1:]
	if b := m.delegated[r.Inode]; b != nil && b.ID == r.ID {
		delete(m.delegated, r.Inode)
	}
	m.Fenced(r, m.now)
}

// resumeCall continues one of the calls in progress.
func (m *model) resumeCall() {
	if len(m.later) > 0 {
		i := rapid.IntRange(0, len(m.later)-1).Draw(m.T, "call")
		f := m.later[i]
		m.later = slices.Delete(m.later, i, i+1)
		f()
	}
}

// releaseAnswers sends the replies that no longer have to wait.
func (m *model) releaseAnswers() {
	for again := true; again; {
		again = false
		for i, a := range m.answers {
			if answer(a.waits).released() && (!a.early || closed(m.Ready())) && (a.right == nil || closed(a.right.Done())) {
				m.answers = slices.Delete(m.answers, i, i+1)
				a.leave()
				again = true
				break
			}
		}
	}
}

func (m *model) check() {
	for _, c := range m.clients {
		if !m.trusts(c) {
			continue
		}
		for ino, known := range c.cache {
			if known < m.revealed[ino] {
				m.Fatalf("session %d answers from memory what inode %d was at %d; others were told of %d", c.id, ino, known, m.revealed[ino])
			}
		}
		for ino := range c.delegations {
			for _, other := range m.clients {
				_, knows := other.cache[ino]
				_, changes := other.delegations[ino]
				if other != c && m.trusts(other) && (knows || changes) {
					m.Fatalf("session %d changes inode %d behind; session %d changes it too: %v, answers from memory: %v", c.id, ino, other.id, changes, knows)
				}
			}
		}
	}
}

// step runs one random event, usually the delivery of a message.
func (m *model) step() {
	c := m.anyClient()
	switch n := rapid.IntRange(0, 99).Draw(m.T, "event"); {
	case n < 10:
		m.ask(c, m.anyInode())
	case n < 12:
		m.try(c, m.anyInode())
	case n < 22:
		m.change(c, m.anyInode())
	case n < 32:
		m.offer(c, m.anyInode())
	case n < 45 && m.connected(c):
		c.outbox = append(c.outbox, message{c.stream, c.recalled, c.returned, m.now})
		c.returned = nil
	case n < 58:
		m.deliver(c)
	case n < 66 && m.connected(c):
		c.inbox = append(c.inbox, m.TakeNotifications(c.id, c.stream))
	case n < 75:
		m.read(c)
	case n < 78:
		m.fence()
	case n < 90:
		m.resumeCall()
	case n < 91:
		m.attach(c)
	case n < 92:
		m.restart()
	case n < 94:
		m.recalled = m.Recalled()
	case n < 95 && len(m.repeat) > 0:
		m.repeat[len(m.repeat)-1]()
	default:
		m.pass(time.Duration(rapid.IntRange(1, 1200).Draw(m.T, "ms")) * time.Millisecond)
	}
}

// TestModel checks that, despite delays, losses and unresponsive clients, no trusted cache
// contradicts a reply to another client, and no reply waits for long.
func TestModel(t *testing.T) {
	saw := map[string]int{}
	rapid.Check(t, func(t *rapid.T) {
		now := time.Unix(1e9, 0)
		m := &model{
			T: t, Table: New(PriorTerm{Last: 100}, Limits{}, now), now: now, began: now, index: 100, saw: saw,
			version: map[dfs.InodeID]dfs.Index{}, delegated: map[dfs.InodeID]*holder{}, revealed: map[dfs.InodeID]dfs.Index{},
			asked: map[dfs.InodeID]map[dfs.SessionID]time.Time{},
		}
		for id := range dfs.SessionID(3) {
			c := &client{
				id: id + 1, cache: map[dfs.InodeID]dfs.Index{}, forgot: map[dfs.InodeID]int{}, changing: map[dfs.InodeID]bool{},
				delegations: map[dfs.InodeID]dfs.Index{}, unsure: map[dfs.InodeID]dfs.Index{},
			}
			m.clients = append(m.clients, c)
			m.attach(c)
			m.deliver(c)
		}
		for range rapid.IntRange(0, 250).Draw(t, "steps") {
			m.step()
			m.releaseAnswers()
			m.check()
		}
		// All clients stop responding. A delegation and then a recall can each delay a reply by 3
		// s.
		for begun := m.now; len(m.later)+len(m.answers) > 0; {
			m.resumeCall()
			m.pass(10 * time.Millisecond)
			m.fence()
			m.releaseAnswers()
			m.check()
			if waited := m.now.Sub(begun); waited > 2*(dfs.CacheWait+ConfirmTimeout)+50*time.Millisecond {
				t.Fatalf("%d calls still wait after %v", len(m.later)+len(m.answers), waited)
			}
		}
	})
	if testing.Short() {
		return // rapid runs too few cases to cover everything
	}
	for _, what := range []string{
		"answers", "leases", "covered changes", "rights", "waits for a right", "silent holders", "streams", "reigns", "early answers",
	} {
		if saw[what] == 0 {
			t.Errorf("the model saw no %s", what)
		}
	}
	t.Log(saw)
}
