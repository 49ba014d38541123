package lockwait

import (
	"errors"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master/internal/state/locks"
)

// table stands in for the replicated state.
type table struct {
	files map[dfs.InodeID]locks.Record
	reads int
}

func (s *table) read(inode dfs.InodeID) (locks.Record, error) {
	s.reads++
	return s.files[inode], nil
}

func (s *table) hold(inode dfs.InodeID, k locks.Kind, l locks.Lock) {
	r := s.files[inode]
	if k == locks.Flock {
		r.Flock = append(r.Flock, l)
	} else {
		r.Posix = append(r.Posix, l)
	}
	s.files[inode] = r
}

// job returns a lock on a whole file for process number n.
func job(n int, mode locks.Mode) locks.Lock {
	return locks.Lock{Owner: locks.Owner{Session: 1, ID: uint64(n)}, PID: uint32(n), Last: locks.End, Mode: mode}
}

// Readers hold a lock, a writer waits for it, and as many readers queue behind the writer.
func TestArrivalReadsTheStateOnce(t *testing.T) {
	const jobs = 50
	for _, kind := range []locks.Kind{locks.Flock, locks.Posix} {
		bubble.Test(t, func(t *testing.T) {
			state := &table{files: map[dfs.InodeID]locks.Record{}}
			q := NewQueues(state.read)
			for n := range jobs {
				state.hold(7, kind, job(1+n, locks.Shared))
			}
			for n := range 1 + jobs {
				want := job(1000+n, locks.Shared)
				if n == 0 {
					want.Mode = locks.Exclusive
				}
				if w, _, err := q.Join(Place{1, uint64(1 + n)}, 7, kind, want); err != nil || w.woken {
					t.Fatalf("waiter %d does not wait: %v", n, err)
				}
			}
			q.Changed(7)
			q.Sweep(time.Now())
			if want := 1 + jobs + 2; state.reads > want {
				t.Errorf("kind %d: %d reads of the state, want at most %d", kind, state.reads, want)
			}
		})
	}
}

// awaitedByDefinition is graph.awaited without indexes and shortcuts.
func awaitedByDefinition(q *Queues, state *table, from *Waiter, s scope) map[*Waiter]bool {
	found := map[*Waiter]bool{}
	for todo := []*Waiter{from}; len(todo) > 0; todo = todo[1:] {
		w, record := todo[0], state.files[todo[0].inode]
		blockers := slices.Clone(record.Of(w.kind))
		for _, o := range q.files[w.inode] {
			if o.kind == w.kind && (o.woken || s != posixOwners && o.number < w.number) {
				blockers = append(blockers, o.want)
			}
		}
		for _, b := range blockers {
			for _, o := range q.places {
				owner := o.kind == w.kind && o.want.Owner == b.Owner
				process := o.want.Owner.Session == b.Owner.Session && o.want.PID == b.PID && (s == allProcesses || s == knownProcesses && b.PID != 0)
				if b.Conflicts(&w.want) && (owner || process) && !found[o] {
					if found[o] = true; !o.woken {
						todo = append(todo, o)
					}
				}
			}
		}
	}
	return found
}

func TestWalksMatchTheDefinition(t *testing.T) {
	random := suite.Rand(t)
	draw := func() (dfs.InodeID, locks.Kind, locks.Lock) {
		owner, kind := random.IntN(8), locks.Kind(random.IntN(2))
		l := locks.Lock{
			Owner: locks.Owner{Session: dfs.SessionID(1 + random.IntN(2)), ID: uint64(owner)}, PID: uint32(owner / 2),
			Last: locks.End, Mode: locks.Mode(random.IntN(2)),
		}
		if kind == locks.Posix {
			l.First = random.Int64N(3)
			l.Last = l.First + random.Int64N(2)
		}
		return dfs.InodeID(1 + random.IntN(2)), kind, l
	}
	for range 500 {
		state := &table{files: map[dfs.InodeID]locks.Record{}}
		for range 10 {
			inode, kind, l := draw()
			if r := state.files[inode]; r.Conflict(kind, &l) == nil {
				state.hold(inode, kind, l)
			}
		}
		q := NewQueues(state.read)
		for n := range random.IntN(20) {
			inode, kind, l := draw()
			if _, _, err := q.Join(Place{l.Owner.Session, uint64(1 + n)}, inode, kind, l); err != nil && !errors.Is(err, dfserr.ErrDeadlock) {
				t.Fatal(err)
			}
		}
		for _, w := range q.places {
			for _, s := range []scope{posixOwners, knownProcesses, allProcesses} {
				got, want := q.graphLocked().awaited(w, s), awaitedByDefinition(q, state, w, s)
				for _, o := range q.places {
					if got[o] != want[o] {
						t.Fatalf("scope %d: waiter %d waits for waiter %d: got %t", s, w.number, o.number, got[o])
					}
				}
			}
		}
		for place := range q.places {
			q.Leave(place)
		}
		if len(q.files)+len(q.parties) > 0 {
			t.Fatalf("%d queues and %d parties remain", len(q.files), len(q.parties))
		}
	}
}
