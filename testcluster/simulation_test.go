package testcluster

import (
	"context"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master"
)

// The simulation runs a whole cluster in one process on virtual time. Four clients write, append,
// truncate, read and rename, and two more constantly read and overwrite the same few bytes.
// Meanwhile chunkservers are killed, paused and isolated, links are cut and delayed, calls are lost
// and duplicated, and the master restarts. Three masters have faults of their own (simMasters).
//
// Every read is checked: against a model for files that one client owns, as a linearizable register
// for shared cells (History), and as an exactly-once set for appended records. All clients also
// truncate and extend one of the shared files. Mounts come and go, and their programs are killed
// while they write. Others create trees of small files, and die while their intents are pending
// (trees). One mount hands its session from process to process (heirs). Clients publish files,
// commit batches and hold guarded locks (bank), and create, use and remove keys (keys). An append
// to a file that other clients extend must land after all data that existed when it began
// (extension). In most configurations an administrator takes and deletes snapshots meanwhile
// (simSnapshots), and storage policies have idle files coded while clients go on changing them
// (simPolicies). Each commit is compared with the disks (invariants), and in the end those must
// hold nothing that no file needs (audit). Some runs then reset a chunkserver to a recent image of
// its disk (imageReset).
//
// A seed fixes the configuration (simRuns), every client's operations and the whole schedule of
// faults in virtual time. Under tools/replay it fixes everything, so that a run can be repeated
// exactly.

const (
	simClients = 4
	simHammers = 2
	simOps     = 50 // per client
)

func TestSimulation(t *testing.T) {
	suite.Long(t)
	runSeeds(t, simRuns, drawSimConfig, simulate)
}

// sim is one run.
type sim struct {
	t      *testing.T
	seed   uint64
	config simConfig
	who    client.Caller // uses the mounts
	cl     *Cluster
	round  uint64 // 1 from simPolicies.liveAlone on, so that its random numbers are new
	ticks  atomic.Int64
	trace  *trace

	cells     cellSet   // of "/shared"
	cut       cellSet   // of "/cut"
	ext       extension // of "/extended"
	names     *names
	behind    writeBackSim
	home      home
	programs  programs
	trees     trees
	heirs     heirs
	bank      bank
	keys      keys
	quotas    quotas
	clocks    simClocks
	hardDisks simHardDisks
	slowParts simSlowParts
	snapshots simSnapshots
	policies  *simPolicies // nil: there are none
	masters   *simMasters  // nil: there is one

	invariants *invariants
	getAttrs   atomic.Int64 // calls to the masters that return attributes

	mu      sync.Mutex
	records map[record]bool // guarded by mu: sent; true once acknowledged
	fired   map[string]int  // guarded by mu: faults, by kind

	callMu  sync.Mutex
	callRNG *rand.Rand // guarded by callMu: fates of unary calls
	calm    atomic.Bool
}

func (s *sim) tick() int64 { return s.ticks.Add(1) }

func (s *sim) rng(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(s.seed, s.round<<32|stream)) }

func simulate(t *testing.T, seed uint64, config simConfig) {
	s := &sim{t: t, seed: seed, config: config, records: map[record]bool{}, fired: map[string]int{}}
	s.callRNG = s.rng(1000)
	s.cells, s.cut, s.behind.cells, s.names = newCellSet(), newCellSet(), newCellSet(), newNames()
	for _, row := range s.cut {
		for _, h := range row {
			h.repeats = true
		}
	}
	cfg := Config{
		Chunkservers: config.layout.servers,
		Certificates: config.certificates,
		Faults:       s.fate,
		route:        routeToMachines,
		Master: func(c *master.Config) {
			c.DeadAfter, c.GarbageGrace = 10*time.Second, 5*time.Second
			c.PartialScans, c.MinCodedBytes = config.partialScans, simMinCoded
			if s.masters != nil {
				s.masters.configure(c)
			}
		},
		Chunkserver: func(i int, c *chunkserver.Config) {
			c.Reserve, c.SpreadBelow, c.StreamWindow = dfs.MiB, 3*cellBytes, 2*dfs.MiB
			c.PackAfter, c.PackLeast = time.Second, 1
			if c.PieceSize = cellBytes / 3; i == 0 && config.oldPieces {
				c.PieceSize = -1
			}
			if config.lanes {
				c.DataConns = 4 - i%4
			}
			if config.idleChunks {
				c.IdleRelease, c.MaxChunks = time.Second, 16
			}
			config.layout.configure(i, c)
		},
		Client: func(c *client.Config) {
			if config.lanes {
				c.DataConns = 4
			}
			patientClient(c)
			if rate, ok := cacherClocks[c.Name]; ok {
				c.Suspended = clockAtRate(rate)
			}
			c.LoginDir = s.keys.logins[c.Name]
		},
	}
	if config.threeMasters {
		cfg.MasterCount, s.masters = 3, newSimMasters(s)
	}
	if config.policies {
		s.policies = newSimPolicies(config.layout)
	}
	s.clocks.configure(&cfg)
	if cfg.Certificates {
		s.who = client.Caller{UID: 1000, GID: 1000}
	}
	s.calm.Store(true)
	s.invariants = watchInvariants(t, &cfg)
	if config.slowParts {
		s.slowParts.configure(&cfg)
	}
	if config.hardDisks {
		s.hardDisks.configure(&cfg)
	}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		s.t, s.cl = t, cl
		s.invariants.reportTo(t)
		s.trace = newTrace(t, seed)
		s.run(ctx)
		t.Logf("seed %d: trace %s", seed, s.trace.end())
	})
}

// patientClient makes a client outlast any fault, and cache if its name says so.
func patientClient(c *client.Config) {
	c.OpTimeout, c.DialTimeout = 10*time.Minute, 10*time.Minute // a client may be paused while it dials
	c.CacheNames = strings.HasPrefix(c.Name, "cacher")
}

func (s *sim) run(ctx context.Context) {
	s.ext.turn = make(chan struct{}, 1) // here, because it belongs to the bubble
	c := s.client(ctx, "setup")
	for _, path := range []string{"/shared", "/cut", "/behind", "/records", "/appended", "/extended"} {
		f, err := c.CreateFile(ctx, path, os.O_RDWR|os.O_EXCL, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
		s.must(err)
		s.must(f.Close())
	}
	s.names.setup(ctx, s, c)
	s.bank.setup(ctx, s, c)
	s.keys.setup(ctx, s, c)
	s.quotas.setup(ctx, s, c)
	s.trees.setup(ctx, s, c)
	defer s.trees.close()
	s.behind.setup(ctx, s)
	admin := s.cl.admin(ctx, s.t)
	defer admin.Close()
	s.home.setup(ctx, s, s.behind.c)
	if s.policies != nil {
		s.policies.setup(ctx, s, c, admin)
	}
	healSlowParts := s.slowParts.start(s)
	var wg sync.WaitGroup
	time.Sleep(7 * time.Second) // from now on "/behind" may use write-back
	s.calm.Store(false)
	stop := make(chan struct{})
	var faults sync.WaitGroup
	s.clocks.start(ctx, s, admin, &faults, stop)
	s.startFaults(ctx, &faults, stop)
	for i := range simClients {
		wg.Go(func() { s.work(ctx, i) })
	}
	var hammers sync.WaitGroup
	for i := range simHammers {
		hammers.Go(func() { s.hammer(ctx, simClients+i, stop) })
	}
	hammers.Go(func() { s.names.distances(s, stop) })
	for i := range simCachers {
		hammers.Go(func() { s.names.hammer(ctx, s, i, stop) })
	}
	hammers.Go(func() { s.behind.disturb(s, stop) })
	for i := range simWriteBackClients - 1 {
		hammers.Go(func() { s.behind.visit(ctx, s, 1+i, stop) })
	}
	hammers.Go(func() { s.home.visit(ctx, s, stop) })
	hammers.Go(func() { s.programs.live(ctx, s, stop) })
	hammers.Go(func() { s.trees.live(ctx, s, stop) })
	hammers.Go(func() { s.heirs.live(ctx, s, stop) })
	for i := range simTellers {
		hammers.Go(func() { s.bank.work(ctx, s, i, stop) })
	}
	hammers.Go(func() { s.keys.live(ctx, s, stop) })
	for i := range simQuotaClients {
		hammers.Go(func() { s.quotas.work(ctx, s, i, stop) })
	}
	if s.config.snapshots {
		hammers.Go(func() { s.snapshots.live(ctx, s, admin, stop) })
	}
	if s.policies != nil {
		hammers.Go(func() { s.policies.live(ctx, s, admin, stop) })
	}
	var homes sync.WaitGroup
	homes.Go(func() { s.home.live(ctx, s, s.behind.c, stop) })
	hammers.Go(func() { s.behind.write(ctx, s, 0, stop); homes.Wait(); s.must(s.behind.c.Close()) })
	wg.Wait()
	close(stop)
	hammers.Wait()
	faults.Wait()
	if s.policies != nil && !s.t.Failed() {
		s.policies.liveAlone(ctx, s, admin)
	}
	healSlowParts()
	if s.masters != nil && !s.t.Failed() {
		rng, all := s.rng(8501), masterStrikes()[1:]
		s.calm.Store(true) // after a failed call, closes skip the intents for a while
		s.trees.strikeMasters(ctx, s, rng, []strike{all[rng.IntN(len(all))]})
		s.calm.Store(false)
	}
	if s.policies != nil && s.config.layout.machines > 0 && !s.t.Failed() {
		s.policies.outages(ctx, s, admin)
	}
	s.calm.Store(true)
	if !s.t.Failed() {
		s.check(ctx, c)
		s.snapshots.check(ctx, s, admin)
		s.bank.balance(ctx, s, c)
		s.bank.read(ctx, s, c)
		s.quotas.check(ctx, s, admin)
		s.clocks.check(ctx, s, admin)
		if s.policies != nil {
			s.policies.check(ctx, s, admin)
		}
		s.checkLeftovers(ctx, admin)
		s.checkImageReset(ctx, admin)
		s.cl.checkDerivedState(s.t)
	} else if left := s.snapshots.model.c; left != nil {
		_ = left.Close() // its goroutines would make the bubble panic, and so end the other subtests
	}
	s.must(c.Close())
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.fired) < 3 {
		s.t.Errorf("seed %d: only these faults fired: %v", s.seed, s.fired)
	}
}

// repeat calls do after random pauses until stop, in a goroutine of wg.
func (s *sim) repeat(wg *sync.WaitGroup, stop <-chan struct{}, stream uint64, longest time.Duration, do func(*rand.Rand)) {
	wg.Go(func() {
		defer s.recoverFailed()
		for rng := s.rng(stream); ; do(rng) {
			select {
			case <-stop:
				return
			case <-time.After(time.Duration(rng.Int64N(int64(longest)))):
			}
		}
	})
}

// servers returns the chunkservers' hosts.
func (s *sim) servers() (hosts []string) {
	for i := range s.cl.Chunkservers() {
		hosts = append(hosts, ChunkserverHost(i))
	}
	return hosts
}

func (s *sim) client(ctx context.Context, name string) *client.Client {
	c, err := s.cl.Client(ctx, name)
	s.must(err)
	return c
}

// must ends the test on an error: under transient faults, every operation must eventually succeed.
func (s *sim) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Errorf("seed %d: %v", s.seed, err)
		panic(simFailed{})
	}
}

// simFailed unwinds a goroutine of the simulation whose test has failed.
type simFailed struct{}

func (s *sim) recoverFailed() {
	if r := recover(); r != nil {
		if _, ok := r.(simFailed); !ok {
			panic(r)
		}
	}
}
