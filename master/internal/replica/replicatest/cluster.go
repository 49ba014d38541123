// Package replicatest lets tests run the parts of replica management in virtual time. A Cluster has
// a real replicaenv.Env on the real state machine, without Raft. Its chunkservers are scripted, and
// keep the states of replicas but no bytes. The package imports none of the parts, so each test
// builds those that it needs:
//
//	bubble.Test(t, func(t *testing.T) {
//		c := replicatest.New(t)
//		part := New(c.Env, ...)
//		c.AddServers(4)
//		id := c.AddChunk(1, 2, 3)
//		c.Server(2).Hook("Fence", replicatest.Fail(dfserr.ErrUnavailable))
//		...
//	})
//
// Whatever the parts ask of the metadata or of a server is a Call, which is recorded and passes
// through a Hook. The helpers that prepare a state bypass both. Hooks run without any lock of this
// package, and may call all methods but NewTerm and Sleep.
package replicatest

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/replicaenv"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// Cluster is a leader's Env with the chunkservers that it manages.
type Cluster struct {
	*replicaenv.Env // of the current term

	t        *testing.T
	net      *memnet.Mem
	fsm      *fsm.FSM
	applying chan struct{} // holds a token while a command is applied
	cancel   context.CancelFunc
	events   atomic.Pointer[Events]
	files    atomic.Int64   // counts the names that helpers have made
	wg       sync.WaitGroup // the goroutines of the servers

	mu      sync.Mutex
	servers []*Server        // guarded by mu
	hooks   map[hookKey]Hook // guarded by mu
	calls   []Call           // guarded by mu
}

// Events stand in for what packages reports and replicas tell the parts. Any of them may be nil.
type Events struct {
	// Lost is called when a server is declared dead, and before a new process of it registers.
	Lost func(dfs.ServerID)
	// Report is called when the fleet asks a server for its chunk report. It replaces the call of
	// Fleet.Reported.
	Report func(*Server)
	// Wake is called when a server has registered, has reported or has exited.
	Wake func()
	// Tick is called eight times in a serving lease.
	Tick func()
	// Applied is called for each command, as by FSM.Watch.
	Applied func(fsm.Change)
}

// New returns a cluster without servers, which ends with the test. It must be called in a bubble.
// The configuration has the master's defaults, unless tune changes them.
func New(t *testing.T, tune ...func(*replicaenv.Config)) *Cluster {
	t.Helper()
	c := &Cluster{t: t, net: memnet.New(), applying: make(chan struct{}, 1), hooks: map[hookKey]Hook{}}
	cfg := replicaenv.Config{
		Config:    cluster.Config{ServingLease: dfs.ServingLease, LeaderOverlap: time.Nanosecond},
		ClusterID: 1, Addr: "master:7000", Pool: rpc.NewPool(c.net.Host("master"), rpc.PoolOptions{NoJitter: true}),
		Log:        hclog.New(&hclog.LoggerOptions{Level: hclog.Debug, Output: t.Output(), TimeFormat: "04:05.000"}),
		WriteLease: 30 * time.Second, HeartbeatInterval: dfs.ServingLease / 4, InitialSettings: settings.Default(),
		Admissions: func() *[]*dfsv1.Admission { return nil }, Masters: func() []string { return nil },
		CheckCaller: func(context.Context, dfs.ServerID) error { return nil }, Repaired: new(atomic.Int64),
	}
	for _, change := range tune {
		change(&cfg)
	}
	c.format(cfg.ClusterID)
	c.beginTerm(cfg)
	t.Cleanup(func() {
		c.EndTerm()
		c.Close()
		c.Pool.Close()
		for _, s := range c.Servers() {
			s.exit()
		}
		c.wg.Wait()
	})
	return c
}

// Notify sets the receivers of this term's events.
func (c *Cluster) Notify(e Events) { c.events.Store(&e) }

// EndTerm ends the term's context. Proposals and barriers then fail with ErrNotLeader.
func (c *Cluster) EndTerm() { c.cancel() }

// NewTerm replaces the Env by that of a new leader, which starts in safe mode. The servers keep
// running, but none registers before its Register is called. Hooks stay, and Events do not.
func (c *Cluster) NewTerm() {
	c.EndTerm()
	c.Close()
	synctest.Wait()
	for _, s := range c.Servers() {
		s.Disconnect()
	}
	c.beginTerm(c.Config)
}

func (c *Cluster) beginTerm(cfg replicaenv.Config) {
	ctx, cancel := context.WithCancel(context.Background())
	env, err := replicaenv.New(ctx, cfg, metadata{c, ctx})
	c.Env, c.cancel = env, cancel
	c.Must(err)
	c.Notify(Events{})
	c.fsm.Watch(func(change fsm.Change) {
		env.Fleet.Leases.ChunksMade(change.NewChunks)
		notify(c.events.Load().Applied, change)
	})
	c.Go(c.tickLoop)
	c.Go(func(ctx context.Context) {
		for range replicaenv.Ticks(ctx, c.HeartbeatInterval) {
			for _, s := range c.Servers() {
				s.Heartbeat()
			}
		}
	})
}

func (c *Cluster) tickLoop(ctx context.Context) {
	for range replicaenv.Ticks(ctx, c.ServingLease/8) {
		events := c.events.Load()
		for _, id := range c.Fleet.Tick() {
			notify(events.Lost, id)
		}
		c.Fleet.UpdateRing()
		if events.Tick != nil {
			events.Tick()
		}
	}
}

func notify[T any](receiver func(T), event T) {
	if receiver != nil {
		receiver(event)
	}
}

func (c *Cluster) wake() {
	c.Fleet.UpdateRing()
	if wake := c.events.Load().Wake; wake != nil {
		wake()
	}
}

// Servers returns all servers, in order of id.
func (c *Cluster) Servers() []*Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.servers)
}

// Server returns the server with an id. The ids count from 1.
func (c *Cluster) Server(id dfs.ServerID) *Server { return c.Servers()[id-1] }

// Sleep lets virtual time pass, and then waits until all other goroutines are blocked.
func (c *Cluster) Sleep(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// Must ends the test if there is an error.
func (c *Cluster) Must(err error) {
	if err != nil {
		c.t.Helper()
		c.t.Fatal(err)
	}
}
