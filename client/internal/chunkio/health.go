package chunkio

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Parameters of replica selection and hedging.
const (
	badFor      = 5 * time.Second        // how long a failed server is tried last
	maxCorrupt  = 4096                   // corrupt replicas remembered per server
	smallRead   = 64 * dfs.KiB           // reads up to this size have their own latency estimate
	hedgeShare  = 0.04                   // the share of hedged reads, and of their bytes, in the long run
	hedgeBurst  = 8                      // hedged reads that may come at once
	hedgeCredit = 2 * dfs.FrameSize      // the bytes in the budget of a new client
	hedgeFirst  = 200 * time.Millisecond // hedge delay until a server's latency is known
	hedgeLeast  = 5 * time.Millisecond
	hedgeMost   = 2 * time.Second
	hungLeast   = time.Second // no read counts as hung before
	hungRatio   = 4           // nor before this multiple of its server's usual latency
	latencyGain = 1.0 / 16
)

// server is what is known about one chunkserver. Safe for concurrent use.
type server struct {
	badUntil   atomic.Int64 // Unix nanoseconds
	asked      atomic.Int64 // bytes requested by reads in flight
	unreported atomic.Int64 // bytes read locally and not yet reported for the server's metrics
	roundTrip  atomic.Int64 // nanoseconds: the shortest exchange on a Write stream; 0 if there was none
	socket     localSocket

	mu      sync.Mutex
	addr    string                      // guarded by mu: the latest known address
	latency [2]latency                  // guarded by mu: of small and of large reads
	speeds  [2]speed                    // guarded by mu: likewise
	corrupt map[dfs.ChunkID]dfs.Version // guarded by mu: replicas found corrupt, at most maxCorrupt
}

// latency tracks the mean and mean deviation of a duration, as TCP does for round trips (Jacobson
// 1988).
type latency struct {
	samples   int
	mean, dev float64 // nanoseconds
}

func (l *latency) add(d time.Duration) {
	v := float64(d)
	if l.samples++; l.samples == 1 {
		l.mean, l.dev = v, v/2
		return
	}
	diff := v - l.mean
	l.mean += latencyGain * diff
	l.dev += latencyGain * (math.Abs(diff) - l.dev)
}

// usual returns a duration that about one read in twenty exceeds.
func (l *latency) usual() time.Duration {
	if l.samples < 8 {
		return hedgeFirst
	}
	return min(hedgeMost, max(hedgeLeast, time.Duration(l.mean+4*l.dev)))
}

func sizeClass(n int64) int {
	if n <= smallRead {
		return 0
	}
	return 1
}

func (x *IO) server(id dfs.ServerID) *server {
	x.mu.Lock()
	defer x.mu.Unlock()
	s := x.servers[id]
	if s == nil {
		s = &server{}
		x.servers[id] = s
	}
	return s
}

func (s *server) bad() bool {
	until := s.badUntil.Load()
	return until != 0 && time.Now().UnixNano() < until
}

// markCorrupt records that the server's replica is corrupt.
func (s *server) markCorrupt(l *Location) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.corrupt == nil || len(s.corrupt) >= maxCorrupt {
		s.corrupt = map[dfs.ChunkID]dfs.Version{}
	}
	s.corrupt[l.Chunk] = l.Version
}

// isCorrupt reports whether a replica was marked corrupt. A repaired replica has a new version, so
// the mark does not apply to it.
func (s *server) isCorrupt(l *Location) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, ok := s.corrupt[l.Chunk]
	return ok && v == l.Version
}

func (s *server) failed() { s.badUntil.Store(time.Now().Add(badFor).UnixNano()) }

// answered records the latency of a successful read.
func (s *server) answered(n int64, took time.Duration) {
	if s.badUntil.Load() != 0 {
		s.badUntil.Store(0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latency[sizeClass(n)].add(took)
}

// isQuick reports whether reads of about n bytes are known to take less than hedgeFirst.
func (s *server) isQuick(n int64) bool { return s.usual(n) < hedgeFirst }

func (s *server) usual(n int64) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latency[sizeClass(n)].usual()
}

// hungAfter returns how long a read of n bytes may make no progress before it counts as hung.
func (s *server) hungAfter(n int64) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.latency[sizeClass(n)]; l.samples > 0 {
		return max(hungLeast, hungRatio*time.Duration(l.mean+4*l.dev))
	}
	return hedgeMost
}

// hedgeAfter returns how long a read of n bytes from s may take before next is asked too. A large
// read ignores the latency of next, because it mostly waits behind its own scan.
func (x *IO) hedgeAfter(l *Location, s *server, next dfs.ServerID, n int64) time.Duration {
	switch {
	case l.Coded(): // the server itself bypasses a late disk
		return max(x.cfg.HedgeAfter, hedgeMost, s.hungAfter(n))
	case x.cfg.HedgeAfter != 0:
		return x.cfg.HedgeAfter
	case n > smallRead:
		return s.usual(n)
	}
	return min(s.usual(n), x.server(next).usual(n))
}

// earnHedge adds the share of a read of n bytes to the budget.
func (x *IO) earnHedge(n int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.hedges = min(hedgeBurst, x.hedges+hedgeShare)
	x.hedgeBytes = min(hedgeBurst*dfs.FrameSize, x.hedgeBytes+hedgeShare*float64(n))
}

// hedgeCost returns about how many bytes a disk reads for a hedge of n bytes at off. A chunkserver
// takes large reads for a scan and reads ahead, most of all at the start of a chunk.
func hedgeCost(off, n int64) int64 {
	switch {
	case n <= smallRead:
		return n
	case off < n:
		return 8 * n
	}
	return 2 * n
}

// takeHedge spends a hedged read that costs n bytes, if the budget has it.
func (x *IO) takeHedge(n int64) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.hedges < 1 || x.hedgeBytes < float64(n) {
		return false
	}
	x.hedges, x.hedgeBytes = x.hedges-1, x.hedgeBytes-float64(n)
	return true
}

// recordAddr stores the address of a server that is about to be called, for probe.
func (x *IO) recordAddr(r Replica) *server {
	s := x.server(r.Server)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addr = r.Addr
	return s
}

// probe checks that a chunkserver responds, on a connection of its own.
func (x *IO) probe(ctx context.Context, id dfs.ServerID) error {
	s := x.server(id)
	s.mu.Lock()
	addr := s.addr
	s.mu.Unlock()
	cc, err := x.pool.GetDedicated(addr, id)
	if err != nil {
		return err
	}
	_, err = dfsv1.NewChunkClient(cc).Stat(ctx, &dfsv1.ChunkStatRequest{}) // names no chunk; the error identifies the responder
	return err
}
