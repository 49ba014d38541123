// Package linkprobe finds out whether a chunkserver's link or process is slow. It times small
// transfers to and from a few other servers, because the time of a client's write also depends on
// disks and on the rest of its chain (docs/design/slow-servers.md).
package linkprobe

import (
	"cmp"
	"context"
	"math"
	"math/bits"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

const (
	// Interval is how often the caller must call Step.
	Interval = 5 * time.Second
	// MaxBytes is the size of the largest transfer.
	MaxBytes = dfs.MiB
	// idleInterval is the time between two probes of a link that carries almost nothing.
	idleInterval = 5 * time.Minute
	// partners is how many servers take turns as the other end. The probes with all must be slow.
	partners = 4
	// gigabit is the time for a MiB at 1 Gb/s. No link is slow that needs less than floor for one.
	gigabit = 8 * time.Millisecond
	floor   = dfs.SlowFactor * gigabit
	// A transfer grows from minBytes to at most MaxBytes, until it takes leastTime.
	minBytes  = 4 * dfs.KiB
	leastTime = floor / 2
	// maxRoundTrip is the longest distance to a partner that explains a slow transfer.
	maxRoundTrip = 10 * time.Millisecond
	// relapseWithin is for how long after its recovery a link is degraded again one probe sooner.
	relapseWithin = time.Minute
	// mostTime ends a transfer, so that a very slow link is not found later than others.
	mostTime = 3 * time.Second
	// The server measures its own pauses with selfCalls calls, each after a sleep of selfCallGap.
	selfCalls   = 10
	selfCallGap = 40 * time.Millisecond
)

// Network is a server's view of the others.
type Network interface {
	// Peers returns the servers on other machines, in a stable order.
	Peers() []dfs.ServerID
	// Transfer sends and receives so many bytes, and returns the other server's time for a MiB.
	// Server 0 is this one.
	Transfer(ctx context.Context, with dfs.ServerID, send, receive int) (time.Duration, error)
	// LinkBytes is like rpc.LinkBytes.
	LinkBytes() map[string]int64
}

// Prober measures one server's link. Calls of Step must not overlap.
type Prober struct {
	net      Network
	next     int     // the index of the next partner among the peers
	answered int     // partners that have answered since next was 0
	bytes    int     // the size of a transfer
	stepped  reading // at the last Step
	probed   reading // at the end of the last probe

	roundTrips map[dfs.ServerID]time.Duration // the shortest to each partner, which has met no queue

	// mu guards these times for a MiB, from the last few probes.
	mu       sync.Mutex
	took     []time.Duration
	unloaded []time.Duration // without what the link's load explains
	others   []time.Duration // what the partners have measured for themselves

	degraded   bool      // guarded by mu
	degradedAt time.Time // of the last probe that has found it so
}

// reading has the counters of LinkBytes at one time.
type reading struct {
	at    time.Time
	bytes map[string]int64
}

// New returns a Prober that has measured nothing.
func New(n Network) *Prober {
	return &Prober{net: n, bytes: minBytes, roundTrips: map[dfs.ServerID]time.Duration{}}
}

// State returns the link's time for a MiB, or 0, and whether it is degraded.
func (p *Prober) State() (takes time.Duration, degraded bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.took) == 0 {
		return 0, false
	}
	return slices.Min(p.took), p.degraded
}

// limitLocked returns the time from which a probe is slow. Slow or busy partners raise it, by
// the factor that prolongs a verdict at the leader.
func (p *Prober) limitLocked() time.Duration {
	return max(floor, dfs.SlowFactor*slices.Min(p.others)/2)
}

// Step probes the path to the next partner, if a probe is due.
func (p *Prober) Step(ctx context.Context) {
	before, now := p.stepped, p.read()
	if p.stepped = now; len(now.bytes) == 0 {
		return
	}
	peers := p.net.Peers()
	if len(peers) == 0 {
		return
	}
	if p.next >= len(peers) || p.answered >= partners {
		p.next, p.answered = 0, 0
	}
	if pause := p.measurePause(ctx); pause >= gigabit || p.due(now) {
		if p.probe(ctx, peers[p.next], pause, carried(before, now)) == nil {
			p.answered++
		}
		p.next, p.probed = p.next+1, p.read()
	}
}

func (p *Prober) read() reading { return reading{time.Now(), p.net.LinkBytes()} }

// due reports whether the link is in use, is suspect, or lacks recent probes.
func (p *Prober) due(now reading) bool {
	for name, n := range now.bytes {
		if n-p.probed.bytes[name] >= int64(2*p.bytes) { // more than the probes of others
			return true
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.unloaded) < partners || slices.Max(p.unloaded) >= p.limitLocked() || now.at.Sub(p.probed.at) >= idleInterval
}

// carried returns the time for a MiB of the link's whole traffic between two readings. The link is
// at least that fast, however long a probe has to queue.
func carried(from, to reading) time.Duration {
	perMiB := math.Inf(1)
	for name, n := range from.bytes {
		perMiB = min(perMiB, float64(to.at.Sub(from.at))*dfs.MiB/float64(max(1, to.bytes[name]-n)))
	}
	return time.Duration(min(perMiB, float64(time.Hour)))
}

// measurePause returns how long a request waits for this process on average, or 0 if the server
// cannot call itself. A transfer misses that, because it always begins while the process runs.
func (p *Prober) measurePause(ctx context.Context) time.Duration {
	dueAt := time.Now().Add(selfCalls * selfCallGap)
	for range selfCalls {
		if _, err := p.ping(ctx, 0); err != nil || async.Sleep(ctx, selfCallGap) != nil {
			return 0
		}
	}
	return time.Since(dueAt) / selfCalls
}

func (p *Prober) ping(ctx context.Context, with dfs.ServerID) (itsTime time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, Interval)
	defer cancel()
	return p.net.Transfer(ctx, with, 0, 0)
}

// probe records the time of a transfer plus the process's pause. lately is the result of carried
// for the last Interval, because some drivers update their counters too seldom for one transfer.
func (p *Prober) probe(ctx context.Context, with dfs.ServerID, pause, lately time.Duration) error {
	sentAt := time.Now()
	other, err := p.ping(ctx, with)
	if err != nil {
		return err
	}
	p.roundTrips[with] = min(cmp.Or(p.roundTrips[with], maxRoundTrip), max(1, time.Since(sentAt)))
	took, meanwhile, err := p.measure(ctx, with)
	for err == nil && took-p.slowStart(with) < leastTime+dfs.SlowFactor*pause && p.bytes < MaxBytes {
		p.bytes *= 2
		took, meanwhile, err = p.measure(ctx, with)
	}
	if err != nil {
		return err
	}
	perMiB := took * time.Duration(dfs.MiB/p.bytes)
	unloaded := min(max(0, took-p.slowStart(with))*time.Duration(dfs.MiB/p.bytes), meanwhile)
	if unloaded >= floor {
		if own, _, err := p.measure(ctx, 0); err == nil && own < mostTime && !dfs.MuchSlower(took, own, false) {
			// A lack of CPU time counts only in pause. A larger transfer may still show a slow
			// link.
			unloaded, p.bytes = 0, min(4*p.bytes, MaxBytes)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// took forgets sooner, so that the peers have reported a common slowdown before one is
	// degraded.
	p.took, p.others = dfs.Latest(partners-1, p.took, perMiB+pause), dfs.Latest(2, p.others, other)
	p.unloaded = dfs.Latest(partners, p.unloaded, min(unloaded+pause, lately))
	counted := p.unloaded
	if time.Since(p.degradedAt) < relapseWithin {
		counted = counted[1:]
	}
	if p.degraded = len(p.unloaded) == partners && slices.Min(counted) >= p.limitLocked(); p.degraded {
		p.degradedAt = time.Now()
	}
	return nil
}

// slowStart returns the part of a transfer's time that the distance explains. TCP needs a round
// trip for each doubling of its window.
func (p *Prober) slowStart(with dfs.ServerID) time.Duration {
	return p.roundTrips[with] * time.Duration(bits.Len(uint(p.bytes/minBytes)))
}

// measure returns the time of a transfer's slower direction, and the result of carried for it.
func (p *Prober) measure(ctx context.Context, with dfs.ServerID) (took, meanwhile time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, mostTime)
	defer cancel()
	for _, send := range []int{p.bytes, 0} {
		before := p.read()
		if _, err := p.net.Transfer(ctx, with, send, p.bytes-send); err != nil && ctx.Err() == nil {
			return 0, 0, err
		}
		if t := max(time.Microsecond, time.Since(before.at)); t > took {
			took, meanwhile = t, carried(before, p.read())
		}
	}
	return took, meanwhile, nil
}
