package coder

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicaenv"
	"dfs/master/internal/replica/replicatest"
)

// Each class has just enough servers, so the tests know the targets of a conversion in advance.
var (
	replicaServers  = []dfs.ServerID{1, 2, 3}       // of the class ssd
	fragmentServers = []dfs.ServerID{4, 5, 6, 7, 8} // of the class hdd
	testGoal        = Goal{Code: dfs.Code{Data: 3, Parity: 2}, Class: "hdd"}
)

const (
	spareServer dfs.ServerID = 9 // of the default class
	deadAfter                = 10 * time.Second
)

// world is a Coder with the real parts around it, and a chunk on replicaServers. The loops of those
// parts do not run, so no repair hides a fault.
type world struct {
	*replicatest.Cluster
	t          *testing.T
	ctx        context.Context
	coder      *Coder
	repairs    *watchedRepairs
	id, stripe dfs.ChunkID
}

// watchedRepairs shows what the Coder tells the Repairer.
type watchedRepairs struct {
	*repairer.Repairer
	changed       sync.Map // its keys are the arguments of Changed
	beforeConfirm func()
}

func (r *watchedRepairs) Changed(id dfs.ChunkID) { r.changed.Store(id, true) }

func (r *watchedRepairs) ConfirmFragments(ctx context.Context, stripe dfs.ChunkID, servers ...dfs.ServerID) error {
	r.beforeConfirm()
	return r.Repairer.ConfirmFragments(ctx, stripe, servers...)
}

// run runs a scenario as a subtest, and checks that its conversions have released what they held.
func run(t *testing.T, name string, scenario func(w *world)) {
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			w := &world{t: t, Cluster: replicatest.New(t, func(c *replicaenv.Config) { c.InitialSettings.DeadAfter = deadAfter })}
			w.giveUpAfter(time.Minute)
			w.connect()
			w.AddServers(len(replicaServers), inClass("ssd"))
			w.AddServers(len(fragmentServers), inClass("hdd"))
			w.AddServers(1)
			w.id = w.AddChunk(replicaServers...)
			scenario(w)
			w.Sleep(0)
			for _, id := range []dfs.ChunkID{w.id, w.stripe} {
				_, err := w.repairs.Spare(id, nil)
				w.check(err == nil && !w.locked(id), "%s is still locked, or its logs are still spared", id)
			}
		})
	})
}

func inClass(class string) func(*replicatest.Profile) {
	return func(p *replicatest.Profile) { p.Class = class }
}

// giveUpAfter sets the deadline of the following calls.
func (w *world) giveUpAfter(d time.Duration) {
	ctx, cancel := context.WithTimeout(w.t.Context(), d)
	w.t.Cleanup(cancel)
	w.ctx = ctx
}

// connect builds the parts for the current term.
func (w *world) connect() {
	r := repairer.New(w.Env)
	co, rm := chunkconfigs.New(w.Env, r, r.Defects), garbage.New(w.Env, r)
	w.repairs = &watchedRepairs{Repairer: r, beforeConfirm: func() {}}
	w.coder = New(w.Env, co, w.repairs, rm)
	r.Connect(co, w.coder, rm)
}

// newLeader begins a term in which only the given servers have registered.
func (w *world) newLeader(registered ...dfs.ServerID) {
	w.NewTerm()
	w.connect()
	w.each((*replicatest.Server).Register, registered...)
}

func (w *world) each(do func(*replicatest.Server), servers ...dfs.ServerID) {
	for _, id := range servers {
		do(w.Server(id))
	}
}

func (w *world) stop(servers ...dfs.ServerID) { w.each((*replicatest.Server).Stop, servers...) }

// kill stops a server, and waits until it is dead.
func (w *world) kill(server dfs.ServerID) {
	w.stop(server)
	w.Sleep(deadAfter + time.Second)
}

func (w *world) fill(freeBytes int64, servers ...dfs.ServerID) {
	w.each(func(s *replicatest.Server) { s.Fill(freeBytes) }, servers...)
}

func (w *world) moveToRack(rack string, servers ...dfs.ServerID) {
	for _, id := range servers {
		w.Server(id).Set(func(p *replicatest.Profile) { p.Rack = rack })
		w.Server(id).Register()
	}
}

// makeCoded codes the chunk without the Coder.
func (w *world) makeCoded() { w.stripe = w.AddStripe(w.id, testGoal.Code.Data, fragmentServers...) }

// makeCodedWithStray is makeCoded, but server 1 keeps its replica.
func (w *world) makeCodedWithStray() {
	replica := w.Server(1).Replica(w.id)
	w.makeCoded()
	w.Server(1).Put(w.id, replica)
}

// leaveToSnapshot takes the chunk from its file, while a snapshot has it.
func (w *world) leaveToSnapshot() {
	w.Snapshot(dfs.RootInode)
	w.Truncate(w.id, 0)
}

func (w *world) encode() error { return w.coder.Encode(w.ctx, w.id, replicatest.Length, testGoal) }
func (w *world) decode() error { return w.coder.Decode(w.ctx, w.id, "ssd") }
func (w *world) rescue() error { return w.coder.Rescue(w.ctx, w.id, 1) }

// rebuild moves the fragment of server 5 to the spare server.
func (w *world) rebuild() error {
	return w.coder.Rebuild(w.ctx, w.stripe, w.Record(w.stripe).Version, 1, spareServer, dfs.ShareRepair)
}

// start runs a call in the background until it blocks. The channel gets its result.
func (w *world) start(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	w.Sleep(0)
	return result
}

// reportStray does what the leader does if a chunk report has a log that no record lists.
func (w *world) reportStray(id dfs.ChunkID, server dfs.ServerID) {
	w.Must(w.coder.garbage.DropStrays(w.ctx, &garbage.Pass{Server: server}, []chunkcalls.Item{{Chunk: id}}, garbage.Unexplained))
}

func (w *world) locked(id dfs.ChunkID) bool {
	unlock, free := w.Locks.TryLock(id)
	if free {
		unlock()
	}
	return !free
}

func (w *world) members() []dfs.ServerID {
	r := w.Record(w.id)
	return r.Members()
}

func (w *world) knowsStray(server dfs.ServerID) bool {
	return slices.ContainsFunc(w.repairs.StraysOf(w.id), func(s repairplan.Stray) bool { return s.Server == server })
}

func (w *world) check(ok bool, format string, args ...any) {
	w.t.Helper()
	if !ok {
		w.t.Errorf(format, args...)
	}
}

func (w *world) expect(got, want error) {
	w.t.Helper()
	w.check(errors.Is(got, want), "got the error %v, want %v", got, want)
}

// expectServers compares a list in any order with one in ascending order.
func (w *world) expectServers(what string, got []dfs.ServerID, want ...dfs.ServerID) {
	w.t.Helper()
	w.check(slices.Equal(slices.Sorted(slices.Values(got)), want), "%s are %d, want %d", what, got, want)
}

func (w *world) expectCalls(method string, want int) {
	w.t.Helper()
	got := len(w.Seen(method))
	w.check(got == want, "%s was called %d times, want %d", method, got, want)
}

// expectReplicated checks that exactly these servers have replicas, and that the record lists them.
func (w *world) expectReplicated(servers ...dfs.ServerID) {
	w.t.Helper()
	w.Sleep(0)
	w.expectServers("the recorded replicas", w.Record(w.id).Replicas, servers...)
	w.expectServers("the stored replicas", w.Holders(w.id), servers...)
}

// expectCoded checks that the chunk has a stripe on these servers, and that each of them has the
// fragment for which it is listed.
func (w *world) expectCoded(servers ...dfs.ServerID) {
	w.t.Helper()
	w.Sleep(0)
	coded := w.Record(w.id).Coded
	if coded == nil {
		w.t.Fatalf("the chunk has replicas on %d, want a stripe", w.members())
	}
	w.expectServers("the recorded fragments", coded.Servers, servers...)
	for i, server := range coded.Servers {
		header := w.Server(server).Replica(coded.ID).GetFragment()
		w.check(header != nil && int(header.GetIndex()) == i, "server %d lacks fragment %d", server, i)
	}
}

func (w *world) expectChanged(ids ...dfs.ChunkID) {
	w.t.Helper()
	for _, id := range ids {
		_, told := w.repairs.changed.Load(id)
		w.check(told, "the repairer has not been told that %s has changed", id)
	}
}
