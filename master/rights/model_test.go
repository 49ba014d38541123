package rights

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"dfs/internal/dfs"
)

// model is a master and clients that keep to the protocol, on a network that delays and loses. It
// checks after each step that nobody answers from memory what an answer to anybody has
// contradicted, and that who changes an inode behind is alone with it.
type model struct {
	*rapid.T
	*Table
	now       time.Time
	began     time.Time // the reign
	term      int
	stream    uint64                    // last number given out
	index     dfs.Index                 // of the last command
	version   map[dfs.InodeID]dfs.Index // the state: last change
	delegated map[dfs.InodeID]*holder   // the state: rights
	revealed  map[dfs.InodeID]dfs.Index // the latest change of which an answer has told
	clients   []*client
	later     []func()                                    // what goes on in calls, each at some time
	answers   []*modelAnswer                              // that have not left
	asked     map[dfs.InodeID]map[dfs.SessionID]time.Time // who has asked about an inode last when
	repeat    []func()                                    // changes of which the outcome is not known to who has made them
	recalled  dfs.Index                                   // what the master has noted of Recalled
	fences    []*Right                                    // whose holders were given up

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
	trust       time.Time                 // until when it trusts what it was granted
	cache       map[dfs.InodeID]dfs.Index // what it answers from memory: the last change that it knows of
	forgot      map[dfs.InodeID]int       // how often it had to forget what it knew
	gaps        int                       // how often it had to forget everything
	changing    map[dfs.InodeID]bool      // it has sent a change, and not heard of the outcome: it answers nothing about that
	delegations map[dfs.InodeID]dfs.Index // under which it changes inodes behind
	unsure      map[dfs.InodeID]dfs.Index // the same, but it does not trust them any more
	recalled    uint64                    // last recall that it has done
	returned    []ID                      // rights that it has given back, and not told
	inbox       []Notifications           // on their way to it
	outbox      []message                 // on their way from it
}

type message struct {
	stream, recalled uint64
	returned         []ID
	sentAt           time.Time
}

// modelAnswer leaves when all that it waits for is over.
type modelAnswer struct {
	waits []*Wait
	early bool   // it waits for Ready
	right *Right // or for this one
	leave func()
}

// trustFor is how long a client trusts its cache by the master's clock, at most: its own may be
// slow.
const trustFor = dfs.CacheTrust * 4 / 3

func (m *model) trusts(c *client) bool {
	if m.now.Before(c.trust) {
		return true
	}
	c.dropTrust()
	return false
}

// dropTrust is what a client does that does not trust any more what it was granted.
func (c *client) dropTrust() {
	c.trust = time.Time{}
	clear(c.cache)
	c.gaps++
	maps.Copy(c.unsure, c.delegations)
	clear(c.delegations)
}

// moment returns what changes when an answer to what is asked now about an inode must not be
// remembered.
func (c *client) moment(ino dfs.InodeID) [2]int { return [2]int{c.gaps, c.forgot[ino]} }

func (c *client) forget(ino dfs.InodeID) {
	delete(c.cache, ino)
	c.forgot[ino]++
}

// anyClient returns the first one more often than others: who is alone for a while gets rights.
func (m *model) anyClient() *client {
	return m.clients[max(0, rapid.IntRange(-5, 2).Draw(m.T, "client"))]
}

func (m *model) anyInode() dfs.InodeID {
	return dfs.InodeID(rapid.IntRange(1, 2).Draw(m.T, "inode"))
}

// connected reports whether the client has a stream to the present master.
func (m *model) connected(c *client) bool { return c.term == m.term && c.stream != 0 }

// attach has a client begin a stream.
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
			c.returned = append(c.returned, id) // once what is under way has arrived
		}
	}
	c.outbox = append(c.outbox, message{stream: c.stream, sentAt: m.now})
	m.saw["streams"]++
}

// deliver takes a client's next message.
func (m *model) deliver(c *client) {
	if len(c.outbox) == 0 || !m.connected(c) {
		return
	}
	msg := c.outbox[0]
	c.outbox = c.outbox[1:]
	m.Returned(c.id, msg.returned, m.now)
	answer, err := m.Heard(c.id, msg.stream, msg.recalled, true, m.now)
	if err != nil {
		c.dropTrust()
		c.stream = 0
		return
	}
	if until := msg.sentAt.Add(trustFor); answer && until.After(c.trust) && rapid.IntRange(0, 9).Draw(m.T, "lost") > 0 {
		m.trusts(c) // what was granted before a gap is not trusted again
		c.trust = until
	}
}

// read takes in what the master has told a client.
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
	for _, id := range news.Ends {
		delete(c.delegations, id.Inode)
		c.returned = append(c.returned, id)
	}
}

// needsGrace reports whether an answer has to wait for the end of leases of earlier reigns.
func (m *model) needsGrace(commands []dfs.Index, inodes []dfs.InodeID) bool {
	look, wait := m.Former(commands, inodes)
	wait = wait || slices.ContainsFunc(look, func(ino dfs.InodeID) bool { return m.version[ino] > m.prior.Recalled })
	if !wait && !closed(m.Ready()) {
		m.saw["early answers"]++
	}
	return wait
}

// answer has an answer to a client leave as soon as it may. It tells of the last change of an
// inode.
func (m *model) answer(c *client, ino dfs.InodeID, asked [2]int, tells dfs.Index, commands []dfs.Index, inodes []dfs.InodeID, keep func()) {
	m.answers = append(m.answers, &modelAnswer{waits: m.Waits(commands, inodes), early: m.needsGrace(commands, inodes), leave: func() {
		m.revealed[ino] = max(m.revealed[ino], tells)
		if m.trusts(c) && c.moment(ino) == asked {
			keep()
		}
		m.saw["answers"]++
	}})
}

// whenExclusive calls then when no other than the client may change the inode behind.
func (m *model) whenExclusive(c *client, ino dfs.InodeID, then func()) {
	if m.asked[ino] == nil {
		m.asked[ino] = map[dfs.SessionID]time.Time{}
	}
	if has := m.delegations[ino]; has == nil || has.Holder != c.id { // else it has a handle, which counts
		m.asked[ino][c.id] = m.now
	}
	r := m.Ask(ino, c.id, m.now)
	if b := m.delegated[ino]; r == nil && b != nil && b.by != c.id && !m.HeardOf(b.by) {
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

// ask has a client ask for what it may answer from memory after that.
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

// try has a client make a change that is refused for what the inode is.
func (m *model) try(c *client, ino dfs.InodeID) {
	m.whenExclusive(c, ino, func() {
		m.index++
		m.Changed(Change{Index: m.index, By: Author{Session: c.id}, Read: []dfs.InodeID{ino}}, m.now)
		m.answer(c, ino, c.moment(ino), m.version[ino], []dfs.Index{m.index}, nil, func() {})
	})
}

// change has a client change an inode by a command. If it knows the inode it may go on knowing it.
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
			m.repeat = append(m.repeat, func() { // also of calls that were answered, which is as good
				m.answer(c, ino, asked, index, []dfs.Index{index}, nil, func() {})
			})
			m.answer(c, ino, asked, index, []dfs.Index{index}, nil, func() {
				c.forget(ino) // what it has asked for meanwhile
				delete(c.changing, ino)
				if known {
					c.cache[ino] = index
					m.saw["covered changes"]++
				}
			})
		})
	})
}

// offer gives a client the right to change an inode behind.
func (m *model) offer(c *client, ino dfs.InodeID) {
	asked := c.moment(ino)
	m.whenExclusive(c, ino, func() {
		if !m.connected(c) || !m.OnStream(c.id, c.stream, m.now) {
			return
		}
		r, _ := m.Offer(ino, c.id, m.now)
		if r == nil {
			return
		}
		for by, at := range m.asked[ino] {
			if by != c.id && m.now.Sub(at) < LocationsKnown {
				m.Fatalf("session %d may change inode %d behind, about which session %d has asked %v ago", c.id, ino, by, m.now.Sub(at))
			}
		}
		m.later = append(m.later, func() {
			m.index++
			id := ID{ino, m.index}
			m.delegated[ino] = &holder{id, c.id}
			m.Changed(Change{Index: m.index, Touched: []dfs.InodeID{ino}, Tail: ino, Sole: c.id}, m.now)
			m.Recall(ino, c.id, m.now)
			if !m.Granted(r, id.Number, m.now) {
				return
			}
			m.answer(c, ino, asked, 0, []dfs.Index{id.Number}, []dfs.InodeID{ino}, func() {
				c.delegations[ino] = id.Number
				m.saw["rights"]++
			})
		})
	})
}

// restart begins another reign. Its clients do not know yet.
func (m *model) restart() {
	m.term++
	m.began, m.later, m.answers, m.fences = m.now, nil, nil, nil
	var ids []dfs.SessionID
	for _, c := range m.clients {
		ids = append(ids, c.id)
	}
	m.Table = New(Former{Sessions: ids, Last: m.index, Recalled: m.recalled}, m.now)
	clear(m.asked)
	m.saw["reigns"]++
}

// pass lets time pass, and does what the master does meanwhile.
func (m *model) pass(d time.Duration) {
	m.now = m.now.Add(d)
	m.Expire(m.now)
	if m.now.Sub(m.began) >= dfs.CacheWait {
		m.Outlasted()
	}
	for _, a := range m.answers {
		if a.right == nil || closed(a.right.Over()) {
			continue
		}
		if _, silent := m.Press(a.right, m.now); silent {
			m.fences = append(m.fences, a.right)
			m.saw["silent holders"]++
		}
	}
}

// fence makes worthless what a silent holder has not finished.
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

// resumeCall has one of the calls under way go on.
func (m *model) resumeCall() {
	if len(m.later) > 0 {
		i := rapid.IntRange(0, len(m.later)-1).Draw(m.T, "call")
		f := m.later[i]
		m.later = slices.Delete(m.later, i, i+1)
		f()
	}
}

// releaseAnswers has the answers leave that may.
func (m *model) releaseAnswers() {
	for again := true; again; {
		again = false
		for i, a := range m.answers {
			if answer(a.waits).released() && (!a.early || closed(m.Ready())) && (a.right == nil || closed(a.right.Over())) {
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

// step has one thing happen. Most of the time messages flow.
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
		c.inbox = append(c.inbox, m.Take(c.id, c.stream))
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

// TestModel: whatever is late, lost or silent, nobody who trusts his cache contradicts what others
// were told, and nobody waits for long.
func TestModel(t *testing.T) {
	saw := map[string]int{}
	rapid.Check(t, func(t *rapid.T) {
		now := time.Unix(1e9, 0)
		m := &model{
			T: t, Table: New(Former{Last: 100}, now), now: now, began: now, index: 100, saw: saw,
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
		// Everybody falls silent: a right, and after it a recall, hold an answer back for 3 s each.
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
		return // rapid runs too few cases to meet everything
	}
	for _, what := range []string{"answers", "leases", "covered changes", "rights", "waits for a right", "silent holders", "streams", "reigns", "early answers"} {
		if saw[what] == 0 {
			t.Errorf("the model saw no %s", what)
		}
	}
	t.Log(saw)
}
