// Package meter collects a server's metrics: bytes, calls and latencies, in total and per client.
// It provides totals since the start for Prometheus, and recent rates for heartbeats and the
// cluster report.
//
// Counting uses atomic additions, and a read lock to look up a client or an error. It allocates
// only for a client's first call, or for a method's first failure with a given error. Memory is
// bounded whatever callers send. The package starts no goroutines: a Meter's owner calls Sample.
//
// Lock order: Meter.sampleMu, then Meter.mu. method.mu is a leaf.
package meter

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Window is the approximate period over which rates are computed.
	Window = 10 * time.Second
	// Every is the longest allowed interval between calls of Sample.
	Every = 2 * time.Second
	// numSamples is how many samples cover a Window.
	numSamples = int(Window/Every) + 2
	// maxClients is how many clients are tracked individually within a window.
	maxClients = 1024
)

// Who identifies a client: a member, or an address or host if the cluster has no certificates.
type Who struct {
	Role, Name string
	IP         netip.Addr
}

// String returns the name that reports show. The zero Who stands for all clients that are not
// tracked individually.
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

// Use counts a client's requests.
type Use struct {
	Looks, Changes int64 // calls to the master
	Read, Written  int64 // bytes
}

// usage accumulates Use atomically.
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

// client holds the counters of a recently active client.
type client struct {
	usage
	samples [numSamples]Use // guarded by Meter.sampleMu; indexed like Meter.samples; zero before its first call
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

// sample is a snapshot of the counters.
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

// Count adds u to the totals and to the client's counters.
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

// clientLocked returns the counters for a client, or nil if the caller must create them.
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

// Sample takes a snapshot of the counters for later rates, and forgets idle clients. It does
// nothing if the last snapshot is much younger than Every.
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

// Totals holds the counts since the start.
type Totals struct {
	Use
	Stored, Copied int64
	SmallWrites    Times
	Refused        map[string]int64 // by reason, including reasons that have not occurred
	Calls          []Calls
}

// Totals returns the counts since the start.
func (m *Meter) Totals() Totals {
	s := m.read(time.Time{})
	t := Totals{Use: s.use, Stored: s.stored, Copied: s.copied, SmallWrites: s.smallWrites, Refused: map[string]int64{}, Calls: m.calls()}
	for i, reason := range refusalReasons() {
		t.Refused[code(reason)] = s.refused[i]
	}
	return t
}
