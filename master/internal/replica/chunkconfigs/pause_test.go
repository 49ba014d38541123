package chunkconfigs

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

func (r *rig) syncBelow() error  { return r.co.SyncBelow(r.ctx, r.dir) }
func (r *rig) holdWrites() error { return r.co.HoldWrites(r.ctx, r.record().Inode) }

func (r *rig) wantDrained(p *Pause, want bool) {
	r.t.Helper()
	drained, err := p.Drained()
	r.Must(err)
	r.want("drained", drained, want)
}

// wantStat checks that the primary has got one call of Stat, for the chunk's present version.
func (r *rig) wantStat(want *dfsv1.ChunkStatRequest) {
	r.t.Helper()
	want.Chunk, want.Version, want.Exact = uint64(r.id), uint64(r.record().Version), true
	if calls := r.Server(1).Seen("Stat"); len(calls) != 1 || !proto.Equal(calls[0].Request, want) {
		r.t.Errorf("the primary has got %v, want %v", calls, want)
	}
	r.ForgetCalls()
}

func TestLeasesDuringAPause(t *testing.T) {
	run(t, func(r *rig) {
		other := r.co.Pause(r.Mkdir(dfs.RootInode, "other"))
		r.wantReadOnly(false, false)
		p, begun := r.co.Pause(r.dir), time.Now()
		r.wantReadOnly(false, true)
		other.End()
		r.wantReadOnly(true, true)
		r.want("the time that a reader and a writer have waited", time.Since(begun), pauseWait)
		r.wantErr(r.within(time.Second, r.acquire), context.DeadlineExceeded)
		r.Must(r.waitsFor(func() {
			r.do(inSnapshot)
			p.End()
		}, r.acquire))
		r.want("pins", len(r.record().Pins), 1)
	})
}

func TestDrain(t *testing.T) {
	run(t, func(r *rig) {
		inside := r.id
		r.id = r.AddChunk(1, 2, 3)
		r.do(leased)
		r.id = inside
		r.do(leased)
		p := r.co.Pause(r.dir)
		r.wantDrained(p, false)
		r.Must(r.waitsFor(r.hold("Stat"), func() error { return p.Drain(r.ctx) }))
		r.wantStat(&dfsv1.ChunkStatRequest{HoldWrites: true})
		r.do(leased)
		r.wantDrained(p, true)
	})
}

func TestWritableFileMovesIntoAPause(t *testing.T) {
	run(t, func(r *rig) {
		pauses := []*Pause{r.co.Pause(r.dir), r.co.Pause(r.dir)}
		r.id = r.AddFile(replicatest.File{Servers: servers{1, 2, 3}, Name: "f"})[0]
		r.wantReadOnly(true, false)
		r.Must(pauses[0].Drain(r.ctx))
		r.wantDrained(pauses[0], true)
		r.Apply(&dfsv1.Command{Header: replicatest.AsRoot(), Op: &dfsv1.Command_Rename{Rename: &dfsv1.RenameRequest{
			OldParent: &dfsv1.Ref{Inode: uint64(dfs.RootInode)}, OldName: []byte("f"),
			NewParent: &dfsv1.Ref{Inode: uint64(r.dir)}, NewName: []byte("f"),
		}}})
		for _, p := range pauses {
			r.wantDrained(p, false)
			r.Must(p.Drain(r.ctx))
			r.wantDrained(p, true)
		}
	})
}

func TestHoldWrites(t *testing.T) {
	run(t, func(r *rig) {
		r.do(leased)
		r.Must(r.holdWrites())
		r.wantStat(&dfsv1.ChunkStatRequest{HoldWrites: true, SkipSync: true})
		r.do(fail("Stat", dfserr.ErrBusy))
		r.wantErr(r.within(time.Second, r.holdWrites), dfserr.ErrBusy)
		r.Sleep(r.WriteLease) // the primary must now ask anyway
		r.Must(r.holdWrites())
	})
}

func TestWritersOfTheFormerLeaderAreAwaited(t *testing.T) {
	each(t, map[string]func(*rig) error{"SyncBelow": (*rig).syncBelow, "HoldWrites": (*rig).holdWrites}, func(r *rig, op func(*rig) error) {
		call := func() error { return op(r) }
		r.do(newTerm(2, 3, 4))
		r.wantErr(r.within(time.Millisecond, call), context.DeadlineExceeded)
		r.Must(r.waitsFor(r.Server(1).Register, call))
	})
}

func TestSyncWaitsUntilUnsyncedChunksAreKnown(t *testing.T) {
	run(t, func(r *rig) {
		r.do(newTerm(1), sleep(4*time.Second))
		r.wantErr(r.within(time.Second, r.syncBelow), dfserr.ErrSafeMode)
		r.Server(2).Set(func(p *replicatest.Profile) { p.Settling = true })
		r.Server(2).Register()
		r.Server(3).Register()
		r.wantErr(r.within(time.Second, r.syncBelow), dfserr.ErrBusy)
		r.wantErr(r.within(time.Millisecond, r.syncBelow), context.DeadlineExceeded)
		r.Must(r.waitsFor(func() {
			r.Fleet.Leases.RecordUnsynced(r.id, r.record().Inode, 1)
			r.Server(2).Set(func(p *replicatest.Profile) { p.Settling = false })
		}, r.syncBelow))
		r.want("synced at", r.called("Sync"), servers{1})
	})
}

// failAfter lets all calls of a method fail, and takes a step during the first.
func failAfter(method string, s step, err error) step {
	return func(r *rig) {
		once := sync.OnceFunc(func() { s(r) })
		r.Hook(method, func(context.Context, *replicatest.Call) error {
			once()
			return err
		})
	}
}

func TestSyncSkipsOnlyWhatNobodyCanWrite(t *testing.T) {
	type test struct {
		prepare step
		asked   servers
		fails   bool
	}
	expired := func(r *rig) { r.Sleep(r.WriteLease) }
	unreadable := func(r *rig) { r.atView(1, func() error { return errInjected }) }
	primary := servers{1}
	each(t, map[string]test{
		"healthy":                       {all(alone, expired), primary, false},
		"deleted":                       {deleted, nil, false},
		"ownerless":                     {ownerless, nil, false},
		"coded":                         {coded, nil, false},
		"ownerless meanwhile":           {failAfter("Sync", ownerless, dfserr.ErrBusy), primary, false},
		"out of reach":                  {all(alone, stop(1), expired), nil, false},
		"away with a lease":             {all(alone, stop(1)), nil, true},
		"away with a secondary":         {all(stop(1), expired), servers{2}, false},
		"missing":                       {all(alone, fail("Sync", dfserr.ErrNoReplica)), primary, false},
		"failed disk":                   {all(alone, fail("Sync", dfserr.ErrDiskFailed)), primary, false},
		"corrupt":                       {all(alone, fail("Sync", dfserr.ErrCorrupt)), primary, false},
		"corrupt with a secondary":      {fail("Sync", dfserr.ErrCorrupt), primary, true},
		"corrupt with an unread record": {all(alone, failAfter("Sync", unreadable, dfserr.ErrCorrupt)), servers{1, 1}, false},
		"full":                          {all(alone, fail("Sync", dfserr.ErrNoSpace)), primary, true},
	}, func(r *rig, tc test) {
		r.do(leased, tc.prepare)
		err := r.within(3*time.Second, r.syncBelow)
		asked := r.called("Sync")
		if tc.fails {
			r.wantErr(err, dfserr.ErrBusy)
			failed, ok := errors.AsType[*ChunkError](err)
			r.want("the error names the file", ok && failed.Inode == r.record().Inode, true)
			asked, err = slices.Compact(asked), nil
		}
		r.Must(err)
		r.want("asked", asked, tc.asked)
	})
}
