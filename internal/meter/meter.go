// Package meter counts what a server does: bytes, calls and their times, in all and by client. It
// gives totals since the start, for Prometheus, and rates over the last seconds, for heartbeats and
// the report of the cluster.
//
// Counting takes atomic additions, and a read lock where a client or an error has to be looked up.
// It allocates only for the first call of a client, or of a method with some error. Memory is
// bounded whatever callers send. There are no goroutines: the owner of a Meter calls Sample.
//
// Locks: Meter.sampleMu, and below it Meter.mu. method.mu is a leaf.
package meter

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Window is about how far back rates look.
	Window = 10 * time.Second
	// Every is how often Sample is to be called at least.
	Every = 2 * time.Second
	// numSamples is how many samples it takes for that.
	numSamples = int(Window/Every) + 2
	// maxClients is how many clients are told apart within a window.
	maxClients = 1024
)

// Who is a client: a member, or where there are no certificates an address or a host.
type Who struct {
	Role, Name string
	IP         netip.Addr
}

// String returns the name that reports show. The zero Who stands for all that are not told apart.
func (w Who) String() string {
	switch {
	case w.Role != "":
		return w.Role + "/" + w.Name
	case w.IP.IsValid():
		return w.IP.String()
	case w.Name != "":
		return w.Name
	}
	return "others"
}

// Use is what a client has asked for.
type Use struct {
	Looks, Changes int64 // calls to the master
	Read, Written  int64 // bytes
}

// usage sums up Use.
type usage struct{ looks, changes, read, written atomic.Int64 }

func (u *usage) add(v Use) {
	addTo(&u.looks, v.Looks)
	addTo(&u.changes, v.Changes)
	addTo(&u.read, v.Read)
	addTo(&u.written, v.Written)
}

func addTo(n *atomic.Int64, more int64) {
	if more > 0 {
		n.Add(more)
	}
}

func (u *usage) load() Use {
	return Use{Looks: u.looks.Load(), Changes: u.changes.Load(), Read: u.read.Load(), Written: u.written.Load()}
}

// client is one that was busy of late.
type client struct {
	usage
	samples [numSamples]Use // guarded by Meter.sampleMu; as Meter.samples. Zero from before it came.
}

// Meter has the counters of one server. Safe for concurrent use.
type Meter struct {
	Stored, Copied atomic.Int64 // bytes, as in dfsv1.Load
	SmallWrites    Histogram

	use     usage
	refused [refusals]atomic.Int64
	methods atomic.Pointer[map[string]*method]

	mu      sync.RWMutex
	clients map[Who]*client // guarded by mu

	sampleMu sync.Mutex
	samples  [numSamples]sample // guarded by sampleMu; a ring
	newest   int                // guarded by sampleMu
}

// sample is the counters at an instant.
type sample struct {
	at             time.Time
	use            Use
	stored, copied int64
	smallWrites    Times
	refused        [refusals]int64
}

// New returns a meter that begins to count now.
func New(now time.Time) *Meter {
	m := &Meter{clients: map[Who]*client{}}
	for i := range m.samples {
		m.samples[i].at = now
	}
	m.Serves(nil)
	return m
}

// Count adds what a client has asked for.
func (m *Meter) Count(who Who, u Use) {
	m.use.add(u)
	m.mu.RLock()
	c := m.clientLocked(who)
	if c != nil {
		c.add(u)
	}
	m.mu.RUnlock()
	if c != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if c = m.clientLocked(who); c == nil {
		if len(m.clients) >= maxClients {
			who = Who{}
		}
		c = new(client)
		m.clients[who] = c
	}
	c.add(u)
}

// clientLocked returns where a client counts; nil: that is still to be made.
func (m *Meter) clientLocked(who Who) *client {
	c := m.clients[who]
	if c == nil && len(m.clients) >= maxClients {
		return m.clients[Who{}]
	}
	return c
}

func (m *Meter) read(now time.Time) sample {
	s := sample{at: now, use: m.use.load(), stored: m.Stored.Load(), copied: m.Copied.Load(), smallWrites: m.SmallWrites.Times()}
	for i := range m.refused {
		s.refused[i] = m.refused[i].Load()
	}
	return s
}

// Sample notes the counters for rates to come, and forgets clients that have been idle. It does
// nothing when it is called much more often than Every.
func (m *Meter) Sample(now time.Time) {
	m.sampleMu.Lock()
	defer m.sampleMu.Unlock()
	if now.Sub(m.samples[m.newest].at) < Every-Every/10 {
		return
	}
	m.newest = (m.newest + 1) % numSamples
	m.samples[m.newest] = m.read(now)
	oldest := (m.newest + 1) % numSamples
	m.mu.Lock()
	defer m.mu.Unlock()
	for who, c := range m.clients {
		if c.samples[m.newest] = c.load(); c.samples[m.newest] == c.samples[oldest] {
			delete(m.clients, who)
		}
	}
}

// Totals is what has been counted since the start.
type Totals struct {
	Use
	Stored, Copied int64
	SmallWrites    Times
	Refused        map[string]int64 // by reason, also those that have not occurred
	Calls          []Calls
}

// Totals returns what has been counted since the start.
func (m *Meter) Totals() Totals {
	s := m.read(time.Time{})
	t := Totals{Use: s.use, Stored: s.stored, Copied: s.copied, SmallWrites: s.smallWrites, Refused: map[string]int64{}, Calls: m.calls()}
	for i, reason := range refusalReasons() {
		t.Refused[code(reason)] = s.refused[i]
	}
	return t
}
