package repairer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
)

// fixture is a Repairer with the real packages configs and garbage, and one chunk that a setup
// describes (setup_test.go). No loop runs until the test starts it.
type fixture struct {
	*replicatest.Cluster
	t     *testing.T
	ctx   context.Context
	r     *Repairer
	coder fakeCoder

	id      dfs.ChunkID    // the chunk or stripe under test
	stored  dfs.ChunkID    // the id of the members' logs: that of the stripe if the chunk is coded
	staying []dfs.ServerID // the members that the setup does not mark as leaving
}

// with runs a subtest on a new cluster.
func with(t *testing.T, setup string, test func(f *fixture)) {
	t.Helper()
	t.Run(setup, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			f := &fixture{Cluster: replicatest.New(t), t: t, ctx: t.Context()}
			f.connect()
			f.Hook("Reconfigure", replicatest.Before(f.expectLocked))
			f.prepare(setup)
			test(f)
		})
	})
}

// table checks the result of a function for each setup.
func table[T any](t *testing.T, want map[string]T, result func(f *fixture) T) {
	t.Helper()
	for _, setup := range slices.Sorted(maps.Keys(want)) {
		with(t, setup, func(f *fixture) { expect(f, "the result", result(f), want[setup]) })
	}
}

func expect[T any](f *fixture, what string, got, want T) {
	f.t.Helper()
	if !reflect.DeepEqual(got, want) {
		f.t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}

func (f *fixture) expectError(err, want error) {
	f.t.Helper()
	if !errors.Is(err, want) {
		f.t.Errorf("got the error %v, want %v", err, want)
	}
}

func (f *fixture) expectLocked() {
	if unlock, free := f.Locks.TryLock(f.id); free {
		unlock()
		f.t.Error("the caller does not hold the chunk's lock")
	}
}

// connect builds the parts for the current term.
func (f *fixture) connect() {
	f.r = New(f.Env)
	f.r.Connect(chunkconfigs.New(f.Env, f.r, f.r.Defects), &f.coder, garbage.New(f.Env, f.r))
	f.Notify(replicatest.Events{Lost: f.r.ServerLost, Wake: f.r.Wake})
}

// newLeader begins a term in which only the given servers have registered so far.
func (f *fixture) newLeader(registered ...dfs.ServerID) {
	f.NewTerm()
	f.connect()
	for _, s := range registered {
		f.Server(s).Register()
	}
}

// kill stops a server, and waits until it is dead and its serving lease has expired.
func (f *fixture) kill(s *replicatest.Server) {
	s.Stop()
	defer f.setDeadAfter(f.Settings().DeadAfter)
	f.setDeadAfter(time.Second)
	f.Sleep(2 * f.ServingLease)
}

func (f *fixture) setDeadAfter(d time.Duration) {
	v := *f.Settings()
	v.DeadAfter = d
	f.SetSettings(v)
}

func unavailable() replicatest.Hook { return replicatest.Fail(dfserr.ErrUnavailable) }

// start starts all loops, and lets them run for a while.
func (f *fixture) start(d time.Duration) {
	f.r.Start()
	f.Sleep(d)
}

// scan runs the cheapest scan that finds all problems, and waits for the jobs that it starts.
func (f *fixture) scan() Status {
	in, troubled := f.r.problemScope()
	f.Must(f.r.scan(f.ctx, in, troubled))
	f.Sleep(0)
	return f.r.Status()
}

// updatePlacer tells the planner of the present servers, without which it queues no copy.
func (f *fixture) updatePlacer() {
	f.r.mu.Lock()
	defer f.r.mu.Unlock()
	f.r.updatePlacerLocked()
}

// queued returns the number of the planner's tasks.
func (f *fixture) queued() int {
	f.r.mu.Lock()
	defer f.r.mu.Unlock()
	return f.r.planner.Queued()
}

// next takes the planner's commands for the chunk as executeLoop does, but executes none.
func (f *fixture) next() []repairplan.Command {
	f.r.Observe(f.id)
	f.r.mu.Lock()
	defer f.r.mu.Unlock()
	return slices.DeleteFunc(f.r.planner.Next(time.Now()), func(c repairplan.Command) bool { return !f.r.beginLocked(c) })
}

// command is next for a chunk that needs exactly one command.
func (f *fixture) command() repairplan.Command {
	f.t.Helper()
	commands := f.next()
	if len(commands) != 1 {
		f.t.Fatalf("the planner's commands are %v, want one", commands)
	}
	return commands[0]
}

func (f *fixture) record() *chunks.Record {
	rec := f.Record(f.id)
	return &rec
}

func (f *fixture) defectsOf(s dfs.ServerID) Defect { return f.r.Defects.Of(f.stored, s) }

func (f *fixture) calls(method string) int { return len(f.Seen(method)) }

// members lists the committed configuration in order of id. Joining members are in parentheses.
func (f *fixture) members() string {
	var list []string
	rec := f.record()
	for _, s := range slices.Sorted(slices.Values(rec.Replicas)) {
		name := fmt.Sprint(uint64(s))
		if slices.Contains(rec.Joining, s) {
			name = "(" + name + ")"
		}
		list = append(list, name)
	}
	return strings.Join(list, " ")
}

// outcome describes the configuration after an operation and its background work, and whether the
// operation has failed.
func (f *fixture) outcome(failed bool) string {
	f.Sleep(0)
	if failed {
		return f.members() + ", failed"
	}
	return f.members()
}

// fakeCoder records its orders, and answers each with err.
type fakeCoder struct {
	err error

	mu     sync.Mutex
	orders []string // guarded by mu
}

func (c *fakeCoder) order(text string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.orders = append(c.orders, text)
	return c.err
}

func (c *fakeCoder) ordered() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(c.orders, ", ")
}

func (c *fakeCoder) Rebuild(_ context.Context, _ dfs.ChunkID, _ dfs.Version, index int, target dfs.ServerID, _ dfs.Share) error {
	return c.order(fmt.Sprintf("fragment %d to server %d", index, target))
}

func (c *fakeCoder) Abandon(context.Context, dfs.ChunkID) error { return c.order("abandon") }

func (c *fakeCoder) Rescue(_ context.Context, _ dfs.ChunkID, server dfs.ServerID) error {
	return c.order(fmt.Sprintf("rescue from server %d", server))
}

func (c *fakeCoder) Salvage(context.Context, dfs.ChunkID, bool) error { return c.order("salvage") }
