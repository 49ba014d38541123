package replicas

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/cluster"
)

// reregisterGrace is how long a new leader reserves a chunkserver's id for the recorded machine.
const reregisterGrace = 5 * time.Second

// AwaitRegistrations waits until Totals is complete: every chunkserver in the metadata has
// registered with this leader, or has had reregisterGrace to do so.
func (f *fleet) AwaitRegistrations(ctx context.Context) error {
	for {
		left := time.Until(f.startAt.Add(reregisterGrace))
		if left <= 0 {
			return nil
		}
		f.mu.Lock()
		f.syncLocked(time.Now())
		changed, absent := f.changed, f.census.unregistered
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
func (f *fleet) MayJoin(id dfs.ServerID, host string) error {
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
func (f *fleet) BeginForget(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.leaving[id] || f.state.Liveness(id, time.Now()) != cluster.Dead {
		return false
	}
	f.leaving[id] = true
	return true
}

// EndForget ends BeginForget, and drops the server's state if it was forgotten.
func (f *fleet) EndForget(id dfs.ServerID, forgotten bool) {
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
	f.announceLocked()
}

// EndReplacement ends BeginForget, and keeps the server's state. taken means that another machine
// has the id now.
func (f *fleet) EndReplacement(id dfs.ServerID, taken bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endLeavingLocked(id, taken)
}

// endLeavingLocked ends BeginForget. With gone, forgottenLocked refuses one more registration,
// which may already have been in progress.
func (f *fleet) endLeavingLocked(id dfs.ServerID, gone bool) {
	if gone {
		f.leaving[id] = false
	} else {
		delete(f.leaving, id)
	}
}

// forgottenLocked refuses a server that is being forgotten. It also refuses the first registration
// afterwards, which may have read the server's record before it was removed.
func (f *fleet) forgottenLocked(id dfs.ServerID) error {
	going, ok := f.leaving[id]
	if !ok {
		return nil
	}
	if !going {
		delete(f.leaving, id)
	}
	return dfserr.Errorf(dfserr.ErrUnavailable, "register chunkserver %s: it was being forgotten", id)
}

func (f *fleet) SetSnapshotSupport(id dfs.ServerID, supports bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if supports {
		delete(f.noSnapshots, id)
	} else {
		f.noSnapshots[id] = struct{}{}
	}
}

// CheckSnapshotSupport returns ErrUnsupported if a chunkserver that is not dead runs a release
// without snapshots.
func (f *fleet) CheckSnapshotSupport() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for id := range f.noSnapshots {
		if s, ok := f.state.Lookup(id, now); ok && s.State != cluster.Dead {
			return dfserr.Errorf(dfserr.ErrUnsupported, "chunkserver %s at %s runs a release without snapshots: upgrade it", id, s.Addr)
		}
	}
	return nil
}
