package chunkconfigs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/replicaenv"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

type servers = []dfs.ServerID

// errInjected is a failure that no rule knows.
var errInjected = errors.New("injected failure")

// rig has a Coordinator and four servers. The chunk id is on the first three, and its file is in
// the directory dir.
type rig struct {
	*replicatest.Cluster
	*parts
	t   *testing.T
	ctx context.Context
	co  *Coordinator
	dir dfs.InodeID
	id  dfs.ChunkID
}

func run(t *testing.T, test func(*rig)) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		r := &rig{t: t, ctx: ctx, parts: &parts{}}
		r.Cluster = replicatest.New(t, func(cfg *replicaenv.Config) { cfg.Permits = r.parts })
		r.co = New(r.Env, r.parts, r.parts)
		r.AddServers(4)
		r.dir = r.Mkdir(dfs.RootInode, "d")
		r.newChunk()
		r.atView(100_000, func() error { return errors.New("the caller is in an endless loop") })
		r.Sleep(offbeat)
		test(r)
	})
}

// offbeat keeps the steps of a test from coinciding with heartbeats.
const offbeat = 7 * time.Millisecond

// each runs each case of a table on a rig of its own.
func each[C any](t *testing.T, cases map[string]C, test func(*rig, C)) {
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(name, func(t *testing.T) { run(t, func(r *rig) { test(r, cases[name]) }) })
	}
}

// A step changes the state of a rig.
type step = func(*rig)

func (r *rig) do(steps ...step) {
	for _, s := range steps {
		if s != nil {
			s(r)
		}
	}
}

func all(steps ...step) step     { return func(r *rig) { r.do(steps...) } }
func sleep(d time.Duration) step { return func(r *rig) { r.Sleep(d) } }

func coded(r *rig)      { r.AddStripe(r.id, 2, 1, 2, 3, 4) }
func beingCoded(r *rig) { r.BeginStripe(r.id, 2, 1, 2, 3, 4) }
func asStripe(r *rig)   { r.id = r.AddStripe(r.id, 2, 1, 2, 3, 4) }
func renewed(r *rig)    { r.Renew(r.id) }
func deleted(r *rig)    { r.Truncate(r.id, 0) }
func inSnapshot(r *rig) { r.Snapshot(r.dir) }
func ownerless(r *rig)  { r.do(inSnapshot, deleted) }
func leased(r *rig)     { r.Must(errorOf(r.lease(false))) }
func alone(r *rig)      { r.noSecondary = true }

func lostByAll(r *rig) {
	for _, s := range r.Servers() {
		s.Put(r.id, nil)
	}
	r.Server(1).Hook("Stat", replicatest.Once(replicatest.Fail(dfserr.ErrNoReplica)))
}

// seeded replaces the chunk by one that is to begin with the bytes of an inline file.
func seeded(r *rig) {
	inode := r.Apply(&dfsv1.Command{Header: replicatest.AsRoot(), Op: &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{
		Parent: &dfsv1.Ref{Inode: uint64(r.dir)}, Name: fmt.Append(nil, r.id), Mode: 0o100644, Data: make([]byte, dfs.InlineMax),
	}}}).GetAttr().GetInode()
	r.id = dfs.ChunkID(r.Apply(&dfsv1.Command{
		Header: replicatest.AsRoot(), Placement: []uint64{1, 2, 3},
		Op: &dfsv1.Command_AddChunk{AddChunk: &dfsv1.AddChunkRequest{Inode: inode}},
	}).GetChunks()[0].GetChunk())
}

// stop kills servers, and waits until their serving leases have expired.
func stop(ids ...dfs.ServerID) step {
	return func(r *rig) {
		for _, id := range ids {
			r.Server(id).Stop()
		}
		r.Sleep(2 * r.ServingLease)
	}
}

// newTerm begins a term in which only some servers have registered.
func newTerm(registered ...dfs.ServerID) step {
	return func(r *rig) {
		r.NewTerm()
		r.co = New(r.Env, r.parts, r.parts)
		for _, id := range registered {
			r.Server(id).Register()
		}
		r.Sleep(offbeat)
	}
}

func fail(method string, err error) step {
	return func(r *rig) { r.Hook(method, replicatest.Fail(err)) }
}

// before takes a step just before the next call of a method takes effect.
func before(method string, s step) step {
	return func(r *rig) { r.Hook(method, replicatest.Once(replicatest.Before(func() { s(r) }))) }
}

// unconfirmed is a hook for Fence under which the server answers, but confirms nothing.
func unconfirmed(_ context.Context, call *replicatest.Call) error {
	call.Reply = &dfsv1.DeleteReplicasReply{}
	return nil
}

func (r *rig) silence(id dfs.ServerID, silent bool) {
	r.Server(id).Set(func(p *replicatest.Profile) { p.Silent = silent })
}

// newChunk replaces the chunk by that of a new file.
func (r *rig) newChunk() {
	r.id = r.AddFile(replicatest.File{Servers: servers{1, 2, 3}, Dir: r.dir})[0]
}

func (r *rig) record() chunks.Record { return r.Record(r.id) }

// lease asks for the chunk's lease as server 1.
func (r *rig) lease(forWrite bool) (*dfsv1.AcquireLeaseReply, error) {
	reply, _, err := r.co.AcquireLease(r.ctx, 1, r.id, forWrite)
	return reply, err
}

func (r *rig) acquire() error { return errorOf(r.lease(true)) }

func (r *rig) activate() error {
	_, _, err := r.co.Activate(r.ctx, r.id)
	return err
}

func (r *rig) reconfigure(to ...dfs.ServerID) error {
	defer r.lock()()
	return errorOf(r.co.Reconfigure(r.ctx, r.id, r.record(), to, "test"))
}

func (r *rig) lock() (unlock func()) {
	unlock, err := r.Locks.Lock(r.ctx, r.id)
	r.Must(err)
	return unlock
}

// hold delays the calls of a method until release is called.
func (r *rig) hold(method string) (release func()) {
	released := make(chan struct{})
	r.Hook(method, replicatest.Until(released))
	return func() { close(released) }
}

// waitsFor checks that a call returns only after release, and then soon. It returns its error.
func (r *rig) waitsFor(release func(), call func() error) error {
	r.t.Helper()
	result := make(chan error, 1)
	go func() { result <- call() }()
	if r.Sleep(105 * time.Millisecond); len(result) > 0 {
		r.t.Fatalf("the call has not waited, and returns %v", <-result)
	}
	release()
	if r.Sleep(95 * time.Millisecond); len(result) == 0 {
		r.t.Error("the call still waits")
	}
	return <-result
}

// within gives a call a deadline.
func (r *rig) within(d time.Duration, call func() error) error {
	outer := r.ctx
	ctx, cancel := context.WithTimeout(outer, d)
	defer cancel()
	r.ctx = ctx
	defer func() { r.ctx = outer }()
	return call()
}

// atView calls f before the n-th next read of the state, which fails with the error of f.
func (r *rig) atView(n int64, f func() error) (reached func() bool) {
	var views atomic.Int64
	r.Hook("View", func(context.Context, *replicatest.Call) error {
		if views.Add(1) == n {
			return f()
		}
		return nil
	})
	return func() bool { return views.Load() >= n }
}

// atEachView repeats a call with a new chunk each time, and runs f before the call's first read of
// the state, then before its second, and so on. It passes each result to check.
func (r *rig) atEachView(prepare step, f, call func() error, check func(error)) {
	r.t.Helper()
	for n := int64(1); ; n++ {
		r.newChunk()
		r.do(prepare)
		reached := r.atView(n, f)
		err := call()
		if r.Hook("View", nil); !reached() {
			r.Must(err)
			r.want("the call reads the state", n > 1, true)
			return
		}
		check(err)
	}
}

// exclusions returns how many replicas may still be served outside their configurations.
func (r *rig) exclusions() int {
	synctest.Wait()
	return len(r.Fleet.Exclusions.Pending(10_000))
}

// called returns the server of each call of a method, in ascending order.
func (r *rig) called(method string) (ids servers) {
	synctest.Wait()
	for _, call := range r.Seen(method) {
		ids = append(ids, call.Server)
	}
	slices.Sort(ids)
	return ids
}

// want compares two values as they are printed.
func (r *rig) want(what string, got, want any) {
	r.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.t.Errorf("%s: %v, want %v", what, got, want)
	}
}

// wantErr also accepts nil for want.
func (r *rig) wantErr(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("the error is %v, want %v", err, want)
	}
}

func errorOf[T any](_ T, err error) error { return err }
