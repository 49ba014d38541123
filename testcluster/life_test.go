package testcluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"strconv"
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
	"dfs/internal/vfs"
	"dfs/master"
)

// The simulation of weeks: operators and bad hardware are at work on a cluster, in an order that a
// seed decides, while programs write files in all the ways that programs have. What waits for hours
// or days elsewhere waits for minutes here, so that weeks of events fit into some hours of the
// cluster's clock. TestSimulation has the random minutes: what happens within one write, or one
// change of a configuration.
//
// What is checked:
//   - Whenever the report says that all is well, any servers may go as long as each file has one
//     replica left, and every file is what it was (everyCombination).
//   - Whatever is away, a read returns the right bytes or an error.
//   - What needs no person heals by itself in bounded time, and the report says so.
//
// The fault model, so that no run destroys the last good copy of what is promised:
//   - Processes may end, machines may be off, and power may fail, at any time and anywhere. That
//     costs nothing that was synced. What was acknowledged and not synced may go when two machines
//     have lost power, or more, since the report was clean (looseBytes).
//   - What takes good bytes away for good (an empty disk, an old one, a flipped bit) happens after
//     a clean report only, and to one machine until the next one. After damage that nobody notices,
//     time has to pass before a report counts: two rounds of the scrubber.
//   - Two machines at most are off or cut off at a time, of five, but for moments.
//   - No disk is slow: the store holds a log's mutex while the disk works, and virtual time stands
//     still while another waits for that (TestLazyDisk has slow ones).
//
// make sim runs many seeds, each so that it does exactly the same every time (tools/replay).
// DFS_SIM_SEEDS and DFS_SIM_SEED are as for TestSimulation.

const (
	lifeMachines = 5
	lifeWriters  = 3
	lifeLength   = 3 * time.Hour // of its clock; make test has the first half hour
	lifeScrub    = 10 * time.Minute
	lifeHeals    = 40 * time.Minute // the longest that it may take until the report is clean
)

func TestLife(t *testing.T) {
	suite.Long(t)
	first, n, length := 2, 1, lifeLength/6
	if v, err := strconv.Atoi(os.Getenv("DFS_SIM_SEEDS")); err == nil {
		n, length = v, lifeLength
	}
	if v, err := strconv.Atoi(os.Getenv("DFS_SIM_SEED")); err == nil {
		first, n, length = v, 1, lifeLength
	}
	for seed := first; seed < first+n; seed++ {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) { live(t, uint64(seed), length) })
	}
}

// life is one run. Everything in it belongs to the operator's goroutine, but for what says
// otherwise.
type life struct {
	t        *testing.T
	seed     uint64
	rng      *rand.Rand
	cl       *Cluster
	admin    *client.Client
	login    string // directory with the administrator's certificate
	trace    *trace
	machines [lifeMachines]*machine
	log      *vfs.Crashable // the master's Raft log
	writers  []*writer
	losses   losses      // has a lock
	full     atomic.Bool // a machine's disks are
	pause    gate
	over     chan struct{} // closed when the writers are to end

	backup     *lifeBackup    // nil: none that could be used
	dirtyUntil time.Time      // a clean report counts from then on: damage may not have been noticed before
	done       map[string]int // events, by name
}

func live(t *testing.T, seed uint64, length time.Duration) {
	cryptotest.SetGlobalRandom(t, 1) // so that a run can be replayed (tools/replay)
	l := &life{seed: seed, rng: rand.New(rand.NewPCG(seed, 1)), log: vfs.NewCrashable(), done: map[string]int{}}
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
			c.LogFS, c.GarbageGrace = l.log, 10*time.Minute
			c.ServingLease = 6 * time.Second // fewer heartbeats, which are most of the work of a cluster at rest
			c.Ballast, c.MinFree = -1, dfs.MiB
		},
		Chunkserver: func(i int, c *chunkserver.Config) {
			c.Reserve, c.ScrubInterval = dfs.MiB, lifeScrub
			c.PackAfter, c.PackLeast = 2*time.Minute, 4
			c.MaxChunks = 32
			l.machines[i].configure(c)
		},
		Client: func(c *client.Config) { c.OpTimeout, c.DialTimeout = lifeHeals, lifeHeals },
	}
	defer time.AfterFunc(4*hangs, func() { panic(t.Name() + " does not end") }).Stop()
	bubble.Test(t, func(t *testing.T) {
		ctx := context.Background()
		l.t, l.over, l.pause = t, make(chan struct{}), make(gate, lifeWriters)
		cl, err := Start(ctx, cfg)
		check(t, err)
		defer func() {
			if err := cl.Close(); err != nil && !t.Failed() {
				t.Error(err)
			}
		}()
		l.cl, l.trace = cl, newTrace(t, seed)
		l.run(ctx, length)
		t.Logf("seed %d: %v", seed, l.done)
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
			runtime.GC() // a run that is to be repeated exactly has no other (tools/replay)
		}
		e := drawEvent(l.rng, events)
		l.say("%s", e.name)
		l.done[e.name]++
		e.do(l, ctx)
		time.Sleep([]time.Duration{0, time.Second, 20 * time.Second, 2 * time.Minute, 5 * time.Minute}[l.rng.IntN(5)])
	}
	if !l.t.Failed() {
		l.say("the end")
		l.rest(ctx)
		l.everyCombination(ctx, 0)
	}
}

// say adds to the trace, and to what a failed test prints.
func (l *life) say(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	l.trace.note("%s", text)
	l.t.Logf("%v: %s", time.Since(l.trace.begun).Round(time.Millisecond), text)
}

// must ends the run.
func (l *life) must(err error) {
	l.t.Helper()
	if err != nil {
		l.fail("%v", err)
		panic(simFailed{})
	}
}

// fail says what is wrong; the operator and the writers then come to an end.
func (l *life) fail(format string, args ...any) {
	l.t.Helper()
	l.t.Errorf("%v: %s\nagain: make sim SEED=%d", time.Since(l.trace.begun).Round(time.Millisecond), fmt.Sprintf(format, args...), l.seed)
}

func (l *life) recoverFailed() {
	if r := recover(); r != nil {
		if _, ok := r.(simFailed); !ok {
			panic(r)
		}
	}
}

// gate lets either the writers work, or one who needs that nothing changes. It is no mutex, because
// virtual time stands still for those.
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
