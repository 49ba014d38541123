package fleet

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/cluster"
)

// ReregisterGrace is how long a new leader reserves a chunkserver's id for the recorded machine.
const ReregisterGrace = 5 * time.Second

// AwaitRegistrations waits until Totals is complete: every chunkserver in the metadata has
// registered with this leader, or has had ReregisterGrace to do so.
func (f *Fleet) AwaitRegistrations(ctx context.Context) error {
	for {
		left := time.Until(f.startAt.Add(ReregisterGrace))
		if left <= 0 {
			return nil
		}
		f.mu.Lock()
		f.syncLocked(time.Now())
		changed, absent := f.changed.Next(), f.census.unregistered
		f.mu.Unlock()
		if absent == 0 {
			return nil
		}
		if _, err := async.WaitFor(ctx, changed, left); err != nil {
			return err
		}
	}
}

// MayJoin returns ErrServerConflict if a machine wants to join under the id of a chunkserver that
// runs on another machine. The running server would be locked out, along with any data that only it
// has. This happens when a replaced machine returns, or a data directory was copied. host is the
// newcomer's host, or "" for this machine.
func (f *Fleet) MayJoin(id dfs.ServerID, host string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	if reg == nil || reg.Host == host || reg.Host == "" || host == "" {
		return nil
	}
	s, _ := f.state.Lookup(id, time.Now())
	return dfserr.Errorf(dfserr.ErrServerConflict,
		"chunkserver %s is running at %s. If that machine has replaced this one, "+
			"or this one's data was copied from it, empty the data directory here and join as a new chunkserver. "+
			"If it is the same machine, stop the chunkserver first",
		id, s.Addr)
}

// BeginForget blocks a dead server from registering until EndForget. It returns false if the server
// is no longer dead, or another call is already forgetting it.
//
// Without the block:
//
//  1. The caller finds that no chunk lists the server.
//  2. The server registers, and gets a new chunk.
//  3. The caller removes the server's record, or gives its id to a machine with empty disks.
func (f *Fleet) BeginForget(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.leaving[id] || f.state.Liveness(id, time.Now()) != cluster.Dead {
		return false
	}
	f.leaving[id] = true
	return true
}

// EndForget ends BeginForget, and drops the server's state if it was forgotten.
func (f *Fleet) EndForget(id dfs.ServerID, forgotten bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endLeavingLocked(id, forgotten)
	if !forgotten {
		return
	}
	f.state.Forget(id)
	delete(f.Inherited.unreported, id)
	delete(f.Inherited.arrivals, id)
	delete(f.Inherited.marks, id)
	f.changed.Notify()
}

// EndReplacement ends BeginForget, and keeps the server's state. taken means that another machine
// has the id now.
func (f *Fleet) EndReplacement(id dfs.ServerID, taken bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endLeavingLocked(id, taken)
}

// endLeavingLocked ends BeginForget. With gone, forgottenLocked refuses one more registration,
// which may already have been in progress.
func (f *Fleet) endLeavingLocked(id dfs.ServerID, gone bool) {
	if gone {
		f.leaving[id] = false
	} else {
		delete(f.leaving, id)
	}
}

// forgottenLocked refuses a server that is being forgotten. It also refuses the first registration
// afterwards, which may have begun earlier:
//
//  1. A registration finds the server's record unchanged, and so commits none.
//  2. The record is removed, and EndForget lifts the block.
//  3. The server registers without a record. The next leader would not know it, and so would not
//     wait for its serving lease.
//
// The server's next attempt commits a record.
func (f *Fleet) forgottenLocked(id dfs.ServerID) error {
	going, ok := f.leaving[id]
	if !ok {
		return nil
	}
	if !going {
		delete(f.leaving, id)
	}
	return dfserr.Errorf(dfserr.ErrUnavailable, "register chunkserver %s: it was being forgotten", id)
}

// Listing is cluster.State.Listing, except that a server stays dead while it is being forgotten or
// replaced.
func (f *Fleet) Listing(id dfs.ServerID) (began bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, leaving := f.leaving[id]
	if began = !leaving && f.state.Listing(id, time.Now()); began {
		f.changed.Notify()
	}
	return began
}

// Refused records why a server's release may not register, for the cluster report.
func (f *Fleet) Refused(h cluster.Hello, why string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.Refused(h, why)
}
