package replicas

import (
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Forget takes a chunkserver that is dead and that no chunk lists off the list of those that ever
// registered: safe mode does not wait for it any more. Otherwise it returns why not, and what to
// do. One that is not known is forgotten already. Should the server come back after all, it is a
// new one.
func (rs *Replicas) Forget(ctx context.Context, id dfs.ServerID, plan bool) (refusal string, err error) {
	s, ok := rs.fleet.lookup(id)
	if !ok {
		return "", nil
	}
	switch silent := time.Since(s.HeardAt).Round(time.Second); {
	case s.State == cluster.Live:
		return fmt.Sprintf("it is live. Stop it, and repeat this when it has been silent for %v", rs.Settings().DeadAfter), nil
	case s.State != cluster.Dead:
		return fmt.Sprintf("the master has not heard it for %v, and gives it up after %v. Repeat this then", silent, rs.Settings().DeadAfter), nil
	}
	if !rs.fleet.beginForget(id) {
		return "", dfserr.Errorf(dfserr.ErrBusy, "forget chunkserver %s", id)
	}
	forgotten := false
	defer func() { rs.fleet.endForget(id, forgotten) }()
	listed, last, err := rs.chunksOf(ctx, id)
	switch {
	case err != nil:
		return "", err
	case last > 0:
		return fmt.Sprintf("no other chunkserver that is not dead has a replica of %d of its chunks. Start it again with its disks. If it cannot come back, 'dfs admin fsck /' says of each file what is left, and how to go on with that", last), nil
	case listed > 0:
		return fmt.Sprintf("%d of its chunks have not got another replica elsewhere yet. Repeat this when 'dfs admin report' counts no under replicated blocks. For that it takes as many other chunkservers with room as files have replicas", listed), nil
	}
	if plan {
		return "", nil
	}
	_, err = rs.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Server{Server: &dfsv1.ServerCommand{Server: uint64(id)}}})
	if err != nil {
		return "", err
	}
	forgotten = true
	rs.cfg.Log.Info("chunkserver is forgotten", "server", id.String(), "addr", s.Addr)
	return "", nil
}

// chunksOf counts the chunks that list a server, and those of them of which no other that is not
// dead has a replica.
func (rs *Replicas) chunksOf(ctx context.Context, id dfs.ServerID) (listed, last int64, err error) {
	err = rs.walk(ctx, func(_ *fsm.View, c dfs.ChunkID, r *chunks.Record, states serverStates) {
		if !slices.Contains(r.Replicas, id) {
			return
		}
		listed++
		if !slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool {
			return s != id && states[s].State != cluster.Dead && rs.repairs.defectsOf(c, s)&defectMissing == 0
		}) {
			last++
		}
	}, func() {})
	return listed, last, err
}

// beginForget keeps a dead server from registering until endForget. False: it is not dead any more,
// or somebody forgets it already.
func (f *fleet) beginForget(id dfs.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.leaving[id] || f.state.Liveness(id, time.Now()) != cluster.Dead {
		return false
	}
	f.leaving[id] = true
	return true
}

// endForget drops what is known of a server, if it was forgotten.
func (f *fleet) endForget(id dfs.ServerID, forgotten bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endLeavingLocked(id, forgotten)
	if !forgotten {
		return
	}
	f.state.Forget(id)
	delete(f.inherited.unreported, id)
	delete(f.inherited.arrivals, id)
	delete(f.inherited.marks, id)
	delete(f.recent, id)
	f.announceLocked()
}

// endLeavingLocked ends what beginForget has begun. gone has forgottenLocked refuse a registration
// that was under way before.
func (f *fleet) endLeavingLocked(id dfs.ServerID, gone bool) {
	if gone {
		f.leaving[id] = false
	} else {
		delete(f.leaving, id)
	}
}

// forgottenLocked refuses a server that is being forgotten, and once when it has been: its record
// may have been looked up before.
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
