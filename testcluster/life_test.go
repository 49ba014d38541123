package testcluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// The long-term simulation applies operator actions and hardware faults to a cluster, in an order
// that a seed decides, while programs write files with all common access patterns. Timeouts of
// hours or days are shortened to minutes, so that weeks of events fit into hours of virtual time.
// TestSimulation covers the short term: what happens within one write or one configuration change.
//
// It checks that:
//   - Each commit agrees with the disks, and no server deletes a listed log (invariants).
//   - Whenever the report is clean, every file is intact after the loss of any servers that leave
//     each chunk one replica, or k fragments (everyCombination).
//   - Any k fragments of a stripe give the right bytes, and in the end the disks hold nothing that
//     no file needs (audit).
//   - Whichever servers are away, a read returns the right bytes or an error.
//   - After power failures every file is usable without an operator, and its size shows a lost end.
//   - A snapshot reads the same after any of the events as when it was taken.
//   - Faults that need no operator heal in bounded time, and the report shows that.
//
// The fault model ensures that no run destroys the last good copy of durable data:
//   - Processes may die, machines may be off, and power may fail, at any time and anywhere. That
//     loses no synced data. Acknowledged but unsynced data may be lost if two or more machines have
//     lost power since the report was clean (looseBytes).
//   - A fault that destroys data (an empty disk, an old disk, a flipped bit) happens only after a
//     clean report, and to only one machine until the next. After silent damage, a report counts
//     only once the scrubber has had two rounds. Every code survives that, also for a chunk that
//     is coded after the report.
//   - At most two of the five machines are off or partitioned at a time, except for moments.
//   - No disk is slow: the store holds a log's mutex during disk I/O, and virtual time stops while
//     another goroutine waits for it. TestSlowDisk covers slow disks.
//
// A seed also fixes the configuration (lifeRuns). The soak tier and tools/replay run it at full
// length.

const (
	lifeMachines = 5
	lifeWriters  = 3
	lifeLength   = 3 * time.Hour // of its clock; make check has the first half hour
	lifeScrub    = 10 * time.Minute
	lifeGrace    = 10 * time.Minute // for which garbage is kept
	lifeHeals    = 40 * time.Minute // the longest that it may take until the report is clean
)

func TestLife(t *testing.T) {
	suite.Long(t)
	runSeeds(t, lifeRuns, drawLifeConfig, live)
}

// life is one run. Its fields belong to the operator's goroutine unless noted otherwise.
type life struct {
	t        *testing.T
	seed     uint64
	config   lifeConfig
	rng      *rand.Rand
	cl       *Cluster
	admin    *client.Client
	login    string // directory with the administrator's certificate
	trace    *trace
	machines [lifeMachines]*machine
	log      *vfstest.Crashable // the master's Raft log
	writers  []*writer
	losses   losses      // has a lock
	full     atomic.Bool // set while a machine's disks are full
	pause    gate
	over     chan struct{} // closed when the writers are to end

	backup     *lifeBackup     // nil: none that could be used
	snapshots  []*lifeSnapshot // oldest first
	dirtyUntil time.Time       // a clean report counts from then on: damage may not have been noticed before
	done       map[string]int  // events, by name

	widest      int // the most fragments of any code so far
	conversions tally
	invariants  *invariants // has a lock
}

func live(t *testing.T, seed uint64, config lifeConfig) {
	cryptotest.SetGlobalRandom(t, 1) // so that a run can be replayed (tools/replay)
	l := &life{
		seed: seed, config: config, rng: rand.New(rand.NewPCG(seed, 1)), log: vfstest.NewCrashable(),
		done: map[string]int{}, conversions: tally{},
	}
	for i := range l.machines {
		l.machines[i] = newMachine(i)
	}
	cfg := Config{
		Dir: t.TempDir(), Logger: testLogger(), Chunkservers: lifeMachines, Certificates: true,
		Faults: func(_ context.Context, addr, method string) rpc.Fault {
			if l.trace != nil {
				l.trace.note("call %s %s", addr, method)
			}
			return rpc.Fault{}
		},
		Master: func(c *master.Config) {
			c.LogFS, c.GarbageGrace = l.log, lifeGrace
			c.ServingLease = 6 * time.Second // fewer heartbeats, which are most of an idle cluster's work
			c.Ballast, c.MinFree = -1, dfs.MiB
			c.PartialScans, c.MinCodedBytes = config.partialScans, simMinCoded
		},
		Chunkserver: func(i int, c *chunkserver.Config) {
			c.Reserve, c.ScrubInterval = dfs.MiB, lifeScrub
			c.PackAfter, c.PackLeast = 2*time.Minute, 4
			c.MaxChunks = 32
			l.machines[i].configure(c)
			config.layout().configure(i, c)
		},
		Client: func(c *client.Config) { c.OpTimeout, c.DialTimeout = lifeHeals, lifeHeals },
	}
	l.invariants = watchInvariants(t, &cfg)
	defer time.AfterFunc(4*hangs(), func() { panic(t.Name() + " does not end") }).Stop()
	bubble.Test(t, func(t *testing.T) {
		ctx := context.Background()
		l.t, l.over, l.pause = t, make(chan struct{}), make(gate, lifeWriters)
		l.invariants.reportTo(t)
		cl, err := Start(ctx, cfg)
		check(t, err)
		defer func() {
			if err := cl.Close(); err != nil && !t.Failed() {
				t.Error(err)
			}
		}()
		l.cl, l.trace = cl, newTrace(t, seed)
		l.run(ctx, suite.Effort(lifeLength/6, lifeLength))
		cl.checkDerivedState(t)
		t.Logf("seed %d: %v", seed, l.done)
		t.Logf("seed %d: %v", seed, l.conversions)
		t.Logf("seed %d: trace %s", seed, l.trace.end())
	})
}

func (l *life) run(ctx context.Context, length time.Duration) {
	defer l.recoverFailed()
	var err error
	l.login, err = l.cl.Login(auth.Admin, "admin", auth.Users{})
	l.must(err)
	l.admin, err = client.Dial(ctx, client.Config{
		Masters: l.cl.Masters(), Network: l.cl.network(ClientHost(99)), LoginDir: l.login, Caller: &client.Caller{},
		OpTimeout: lifeHeals, DialTimeout: lifeHeals,
	})
	l.must(err)
	defer l.admin.Close()
	if l.config.history {
		l.must(l.admin.Admin().ScheduleHistory(ctx, "/", lifeHistoryEvery, 4))
	}
	ended := make(chan struct{}, lifeWriters)
	for i := range lifeWriters {
		w := l.newWriter(ctx, i)
		l.writers = append(l.writers, w)
		go func() { defer func() { ended <- struct{}{} }(); w.live(ctx) }()
	}
	defer func() {
		close(l.over)
		for range l.writers {
			<-ended
		}
	}()
	events := lifeEvents()
	for i, e := range events {
		if strings.Contains(os.Getenv("DFS_LIFE_EVENTS"), e.name) {
			events[i].weight = max(e.weight, 4)
		}
	}
	end := time.Now().Add(length)
	for n := 0; time.Now().Before(end) && !l.t.Failed(); n++ {
		l.comeBack(ctx, false)
		if n%8 == 0 {
			synctest.Wait()
			runtime.GC() // a replayed run has no other collections (tools/replay)
		}
		e := drawEvent(l.rng, events)
		if n == 0 && l.config.policies {
			e = lifeEvent{name: setsPolicy, do: (*life).setPolicy}
		}
		if n == 2 && l.config.earlySnapshot {
			e = lifeEvent{name: takesSnapshot, do: (*life).takeSnapshot}
		}
		l.say("%s", e.name)
		l.done[e.name]++
		l.conversions.look(l.cl)
		e.do(l, ctx)
		time.Sleep([]time.Duration{0, time.Second, 20 * time.Second, 2 * time.Minute, 5 * time.Minute}[l.rng.IntN(5)])
	}
	if !l.t.Failed() {
		l.say("the end")
		l.quiesce(ctx)
		l.everyCombination(ctx, 0)
		for len(l.snapshots) > 0 {
			l.deleteSnapshot(ctx)
		}
		if l.config.history {
			l.must(l.admin.Admin().ScheduleHistory(ctx, "/", lifeHistoryEvery, 0))
		}
		l.finish(ctx)
	}
}

// say adds to the trace, and to what a failed test prints.
func (l *life) say(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	l.trace.note("%s", text)
	l.t.Logf("%v: %s", time.Since(l.trace.begun).Round(time.Millisecond), text)
}

// must ends the run if err is not nil.
func (l *life) must(err error) {
	l.t.Helper()
	if err != nil {
		l.fail("%v", err)
		panic(simFailed{})
	}
}

// fail reports a failure, which stops the operator and the writers.
func (l *life) fail(format string, args ...any) {
	l.t.Helper()
	l.t.Errorf("seed %d, %v: %s", l.seed, time.Since(l.trace.begun).Round(time.Millisecond), fmt.Sprintf(format, args...))
}

func (l *life) recoverFailed() {
	if r := recover(); r != nil {
		if _, ok := r.(simFailed); !ok {
			panic(r)
		}
	}
}

// gate admits either the writers, or one goroutine that needs the files to stay unchanged. It is
// not a mutex, because waiting for a mutex stops virtual time.
type gate chan struct{}

func (g gate) enter() { g <- struct{}{} }
func (g gate) leave() { <-g }

// closeGate waits for the writers. One of them may wait for machines that are off, and that only
// the operator switches on.
func (l *life) closeGate(ctx context.Context) {
	for in := 0; in < cap(l.pause); {
		select {
		case l.pause <- struct{}{}:
			in++
		case <-time.After(10 * time.Minute):
			l.comeBack(ctx, true)
		}
	}
}

func (g gate) open() {
	for range cap(g) {
		<-g
	}
}
