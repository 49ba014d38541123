package testcluster

import (
	"io/fs"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dfs/chunkserver"
	"dfs/internal/vfs"
)

// This file makes parts of the simulated cluster slow. The other faults of chunkservers, links and
// calls go on meanwhile, so they also meet the moves of replicas and the handovers.

const (
	// simLongFault is long enough for a verdict, and for the work that follows it.
	simLongFault = 55 * time.Second
	// simRatedLinks is how many chunkservers have a link with a rate. A verdict needs one peer for
	// comparison, and each rate costs a timer for each packet.
	simRatedLinks = 2
	simLinkRate   = 25e6
)

// simSlowParts slows down one disk and one link of the chunkservers at a time.
type simSlowParts struct {
	syncTakes []atomic.Int64 // nanoseconds, by chunkserver; a disk stays slow across a restart
}

// configure must follow watchInvariants, so that a sync counts only after its delay.
func (p *simSlowParts) configure(cfg *Config) {
	configure := cfg.Chunkserver
	p.syncTakes = make([]atomic.Int64, cfg.Chunkservers)
	cfg.Chunkserver = func(i int, c *chunkserver.Config) {
		configure(i, c)
		c.Disks[0].FS = slowSyncs{FS: c.Disks[0].FS, takes: &p.syncTakes[i]}
	}
}

// start injects faults until the caller calls heal. They span both rounds of a run, because one
// round is often too short for a verdict.
func (p *simSlowParts) start(s *sim) (heal func()) {
	if !s.config.slowParts {
		return func() {}
	}
	for i := range simRatedLinks {
		s.cl.Net.SetRate(ChunkserverHost(i), simLinkRate)
	}
	var wg sync.WaitGroup
	stop := make(chan struct{})
	wait := func(d time.Duration) bool {
		select {
		case <-stop:
			return false
		case <-time.After(d):
			return true
		}
	}
	lengths := []time.Duration{3 * time.Second, 15 * time.Second, simLongFault, simLongFault}
	s.repeat(&wg, stop, 12800, 30*time.Second, func(rng *rand.Rand) {
		s.count("slow disk")
		takes := &p.syncTakes[rng.IntN(len(p.syncTakes))]
		takes.Store(int64(1100 * time.Millisecond))
		wait(lengths[rng.IntN(len(lengths))])
		takes.Store(0)
	})
	s.repeat(&wg, stop, 12801, 5*time.Second, func(rng *rand.Rand) {
		if !wait(25 * time.Second) { // the other link has its time for comparison by then
			return
		}
		s.count("slow link")
		host := ChunkserverHost(rng.IntN(simRatedLinks))
		s.cl.Net.SetRate(host, simLinkRate/20)
		wait(lengths[rng.IntN(len(lengths))])
		s.cl.Net.SetRate(host, simLinkRate)
	})
	return func() {
		close(stop)
		wg.Wait()
	}
}

// impairLeader makes the leader slow or cuts it off, while it keeps its quorum. The fault ends soon
// after the leadership does, or else after simLongFault.
func (m *simMasters) impairLeader() {
	cl, i := m.s.cl, max(0, m.s.cl.leader())
	kind := []string{"a slow disk", "a slow link", "no chunkservers", "a blocked port"}[m.rng.IntN(4)]
	m.s.count("master: leads with " + kind)
	switch kind {
	case "a slow disk":
		m.machines[i].syncTakes.Store(int64(m.ms(30, 80)))
		defer m.machines[i].syncTakes.Store(0)
	case "a slow link":
		m.others(i, func(own, other string) { cl.Net.SetDelay(own, other, m.ms(30, 80)) })
		defer m.others(i, func(own, other string) { cl.Net.SetDelay(own, other, 0) })
	case "no chunkservers":
		for _, host := range m.s.servers() {
			cl.Net.Cut(masterHost(i), host)
			defer cl.Net.Heal(masterHost(i), host)
		}
	case "a blocked port":
		cl.Net.Block(cl.Masters()[i], true)
		defer cl.Net.Block(cl.Masters()[i], false)
	}
	began := time.Now()
	for m.wait(1000, 6000) {
		if cl.leader() != i || time.Since(began) >= simLongFault {
			break
		}
	}
	m.s.t.Logf("seed %d: master %d had %s for %v, and the leader is %d", m.s.seed, i, kind, time.Since(began), cl.leader())
}

// slowSyncs is a disk with a configurable sync latency.
type slowSyncs struct {
	vfs.FS
	takes  *atomic.Int64 // nanoseconds
	suffix string        // of the names of the slow files
}

// slowRaftLog delays only the segments. A master syncs its other files under mutexes, which would
// stop virtual time.
func slowRaftLog(disk vfs.FS, takes *atomic.Int64) vfs.FS { return slowSyncs{disk, takes, ".log"} }

func (d slowSyncs) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil || !strings.HasSuffix(name, d.suffix) {
		return f, err
	}
	return slowSyncFile{f, d.takes}, nil
}

type slowSyncFile struct {
	vfs.File
	takes *atomic.Int64
}

func (f slowSyncFile) Sync() error {
	time.Sleep(time.Duration(f.takes.Load()))
	return f.File.Sync()
}
