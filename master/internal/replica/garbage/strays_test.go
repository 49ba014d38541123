package garbage

import (
	"context"
	"errors"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicatest"
)

// strayServer is the server that the chunk's record does not list.
const strayServer dfs.ServerID = 3

// addStray gives strayServer a replica that it may still serve. The returned order has an older
// version than that, as it does if the chunk has changed since the stray was found.
func (w *world) addStray(id dfs.ChunkID) []chunkcalls.Item {
	w.Server(strayServer).Put(id, w.Server(1).Replica(id))
	w.Fleet.Exclusions.Add(id, []dfs.ServerID{strayServer})
	return []chunkcalls.Item{{Chunk: id, Version: 1}}
}

// outcome is what DropStrays has done about one stray, besides its orders to the server.
type outcome struct {
	unserved bool // its exclusion has ended
	replaced bool // the repairer has learned that it is gone
	recorded bool // the repairer has learned that it stays
	newer    int64
}

func (w *world) expectDrop(items []chunkcalls.Item, absent Absence, want outcome, wantErr error) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
	defer cancel()
	pass := Pass{Server: strayServer}
	err := w.rm.DropStrays(ctx, &pass, items, absent)
	w.mu.Lock()
	defer w.mu.Unlock()
	got := outcome{len(w.Fleet.Exclusions.Pending(1)) == 0, len(w.replaced) > 0, len(w.strays) > 0, pass.Newer}
	if got != want || !errors.Is(err, wantErr) {
		w.t.Errorf("got %+v and the error %v, want %+v and %v", got, err, want, wantErr)
	}
	if got.recorded {
		expectList(w, "the recorded strays", w.strays, repairplan.Stray{Server: strayServer, Version: w.Record(w.id).Version})
	}
}

func TestDropStrays(t *testing.T) {
	fail := func(method string) func(*world) {
		return func(w *world) { w.Hook(method, replicatest.Fail(dfserr.ErrTooBig)) }
	}
	newer := func(w *world) { w.Server(strayServer).Put(w.id, replicatest.Valid(w.Record(w.id).Version+1, 1)) }
	for name, c := range map[string]struct {
		prepare func(w *world)
		fate    fate
		outcome outcome
		err     error
	}{
		"not needed":           {func(*world) {}, deleted, outcome{unserved: true, replaced: true}, nil},
		"needed":               {func(w *world) { w.keeps = true }, fenced, outcome{unserved: true, recorded: true}, nil},
		"being copied":         {func(w *world) { w.copying, w.keeps = true, true }, untouched, outcome{recorded: true}, nil},
		"a member by now":      {func(w *world) { w.SetReplicas(w.id, 1, 2, strayServer) }, untouched, outcome{}, nil},
		"newer":                {newer, untouched, outcome{newer: 1}, nil},
		"an unreadable record": {fail("View"), untouched, outcome{}, dfserr.ErrTooBig},
		"a failed call":        {fail("Delete"), untouched, outcome{}, dfserr.ErrTooBig},
		"a locked chunk":       {func(w *world) { w.Locks.TryLock(w.id) }, untouched, outcome{}, context.DeadlineExceeded},
		"needed by a snapshot": {func(w *world) {
			w.Snapshot(dfs.RootInode)
			w.Truncate(w.id, 0)
			w.keeps = true
		}, fenced, outcome{unserved: true, recorded: true}, nil},
	} {
		run(t, name, func(w *world) {
			items := w.addStray(w.id)
			c.prepare(w)
			w.expectDrop(items, KnownDeleted, c.outcome, c.err)
			w.expectFate(w.id, c.fate, strayServer)
			w.expectOffers(strayServer)
		})
	}
	run(t, "of a deleted chunk", func(w *world) {
		items := w.addStray(w.id)
		items[0].Version = dfs.Version(w.Truncate(w.id, 0))
		w.expectDrop(items, KnownDeleted, outcome{replaced: true}, nil)
		w.expectFate(w.id, discarded, strayServer)
	})
}

func TestStrayThatItsServerKeeps(t *testing.T) {
	for name, c := range map[string]struct {
		stat, want error
		recorded   bool
	}{
		"for no reason":        {want: dfserr.ErrBusy},
		"without an answer":    {stat: dfserr.ErrTooBig, want: dfserr.ErrTooBig},
		"is gone after all":    {stat: dfserr.ErrNotExist},
		"on a failed disk":     {stat: dfserr.ErrDiskFailed, recorded: true},
		"corrupt":              {stat: dfserr.ErrCorrupt, recorded: true},
		"in an unknown format": {stat: dfserr.ErrFormat, recorded: true},
	} {
		run(t, name, func(w *world) {
			w.Hook("Delete", confirmNothing)
			if c.stat != nil {
				w.Hook("Stat", replicatest.Fail(c.stat))
			}
			w.expectDrop(w.addStray(w.id), Unexplained, outcome{unserved: c.recorded, recorded: c.recorded}, c.want)
		})
	}
}

func TestDropStraysHoldsTheLocks(t *testing.T) {
	run(t, "until the server has answered", func(w *world) {
		items := append(w.addStray(w.id), w.addStray(w.AddChunk(1, 2))...)
		unlocked := func() (ids []dfs.ChunkID) {
			for _, it := range items {
				if unlock, ok := w.Locks.TryLock(it.Chunk); ok {
					ids = append(ids, it.Chunk)
					unlock()
				}
			}
			return ids
		}
		w.Hook("Delete", replicatest.After(func() { expectList(w, "the unlocked chunks", unlocked()) }))
		w.expectDrop(items, Unexplained, outcome{unserved: true, replaced: true}, nil)
		expectList(w, "the unlocked chunks", unlocked(), items[0].Chunk, items[1].Chunk)
	})
	run(t, "before it reads a record", func(w *world) {
		unlock, _ := w.Locks.TryLock(w.id)
		time.AfterFunc(time.Millisecond, func() {
			defer unlock()
			w.SetReplicas(w.id, 1, 2, strayServer)
		})
		w.expectDrop(w.addStray(w.id), Unexplained, outcome{}, nil)
		w.expectFate(w.id, untouched, strayServer)
	})
}
