package replicas

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/cluster"
)

// A new machine in the place of a chunkserver that is gone for good. It gets the same id, and comes
// with empty disks: so no chunk may count on that id any more when it registers.

// Succession is a dead chunkserver's id that is free for another machine. Until Over the old one
// cannot register.
type Succession struct {
	ID   dfs.ServerID
	Rack string
	rs   *Replicas
}

// Succeed frees the id of a dead chunkserver, which is named by id or address: its chunks get
// configurations without it. refusal says why that is not done, and what to do: it is alive, or has
// what no other has. What was begun before an error does no harm, and a repetition goes on from
// there.
func (rs *Replicas) Succeed(ctx context.Context, node string) (s *Succession, refusal string, err error) {
	old, refusal := find(rs.fleet.snapshot(), node)
	if refusal != "" {
		return nil, refusal, nil
	}
	name, deadAfter := fmt.Sprintf("chunkserver %s at %s", old.ID, old.Addr), rs.Settings().DeadAfter
	switch {
	case rs.fleet.safeMode().On:
		return nil, "the master has just started, and does not know yet what other chunkservers have. Repeat this in a minute", nil
	case old.State == cluster.Live && old.Draining && rs.ChunksLeft(old.ID) == 0:
		return nil, fmt.Sprintf("%s is empty, and still runs. Stop it, and repeat this when it has been silent for %v", name, deadAfter), nil
	case old.State == cluster.Live:
		return nil, fmt.Sprintf("%s is alive. 'dfs admin drain %s' moves what it has to others, and 'dfs admin report' says when that is done. Stop it then, and repeat this when it has been silent for %v", name, old.ID, deadAfter), nil
	case old.State != cluster.Dead:
		return nil, fmt.Sprintf("the master has not heard %s for %v, and gives it up after %v. Repeat this then", name, time.Since(old.HeardAt).Round(time.Second), deadAfter), nil
	}
	if !rs.fleet.beginForget(old.ID) {
		return nil, "", dfserr.Errorf(dfserr.ErrBusy, "replace %s", name)
	}
	s = &Succession{ID: old.ID, Rack: old.Rack, rs: rs}
	only, err := rs.release(ctx, old.ID, Plan)
	if err == nil && only == 0 {
		only, err = rs.release(ctx, old.ID, Begin)
	}
	if err == nil && only == 0 && old.Draining {
		err = rs.setDraining(ctx, old.ID, false)
	}
	if err != nil || only > 0 {
		s.Over(false)
	}
	if only > 0 {
		refusal = fmt.Sprintf("no other chunkserver that is alive has all of %d of the chunks of %s. Start it again with its disks, and drain it; or start the others that are away or dead. If none of them can come back, 'dfs admin fsck /' says of each file what is left, and how to go on with that", only, name)
	}
	if err != nil || refusal != "" {
		return nil, refusal, err
	}
	return s, "", nil
}

// Over lets the id register again. taken says that only the new machine can: the old one's
// certificate does not count any more. A registration that was under way before is refused.
func (s *Succession) Over(taken bool) {
	f := s.rs.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endLeavingLocked(s.ID, taken)
}

// MayJoin returns ErrServerConflict when a machine wants to join under the id of a chunkserver that
// runs on another: that one would get in no more, with all that only it has. It is so when a
// machine comes back that was replaced, and when a directory was copied. host is from where the
// newcomer calls; "": this machine.
func (rs *Replicas) MayJoin(id dfs.ServerID, host string) error {
	f := rs.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	if reg == nil || reg.host == host || reg.host == "" || host == "" {
		return nil
	}
	s, _ := f.state.Lookup(id, time.Now())
	return dfserr.Errorf(dfserr.ErrServerConflict, "chunkserver %s runs at %s. If that machine has taken this one's place, or this one's data were copied from it, empty the data directory here, and join as a new one; if it is the same machine, stop the chunkserver first", id, s.Addr)
}

// find returns the chunkserver that is meant by an id, with or without leading zeros, or by an
// address, with or without its port. Of several that had the same address it is the dead one.
func find(all []cluster.Server, node string) (found cluster.Server, refusal string) {
	node = strings.TrimSpace(node)
	var some []cluster.Server
	for _, s := range all {
		host, _, _ := net.SplitHostPort(s.Addr)
		if strings.TrimLeft(s.ID.String(), "0") == strings.TrimLeft(strings.ToLower(node), "0") {
			return s, ""
		}
		if s.Addr == node || host == strings.Trim(node, "[]") {
			some = append(some, s)
		}
	}
	if dead := slices.DeleteFunc(slices.Clone(some), func(s cluster.Server) bool { return s.State != cluster.Dead }); len(dead) > 0 {
		some = dead
	}
	switch len(some) {
	case 0:
		return found, fmt.Sprintf("the master knows no chunkserver %.100q: 'dfs admin report' lists them, each with its id (Server) and address (Name)", node)
	case 1:
		return some[0], ""
	}
	ids := make([]string, len(some))
	for i, s := range some {
		ids[i] = s.ID.String()
	}
	return found, fmt.Sprintf("%d chunkservers had the address %s: name one by its id (%s)", len(some), node, strings.Join(ids, ", "))
}

// release gives the chunks of a dead server configurations without it, or finds out whether it
// could. It returns how many keep it, because nobody else that is alive has as much.
func (rs *Replicas) release(ctx context.Context, server dfs.ServerID, change Change) (only int64, err error) {
	var kept atomic.Int64
	_, failed := rs.maintain(ctx, releaseParallelism, func(_ dfs.ChunkID, r *chunks.Record, _ serverStates) bool {
		return slices.Contains(r.Replicas, server)
	}, func(ctx context.Context, id dfs.ChunkID) error {
		gone, err := rs.releaseChunk(ctx, id, server, change, "another machine takes the place of chunkserver "+server.String())
		if err == nil && !gone {
			kept.Add(1)
		}
		return err
	})
	if failed > 0 {
		err = dfserr.Errorf(dfserr.ErrUnavailable, "%d chunks of chunkserver %s did not get another configuration", failed, server)
	}
	return kept.Load(), errors.Join(err, ctx.Err())
}

// releaseChunk takes a server out of a chunk's configuration, unless something would go with it
// that no other has. It returns whether the server is out, or could be.
func (rs *Replicas) releaseChunk(ctx context.Context, id dfs.ChunkID, server dfs.ServerID, change Change, why string) (gone bool, err error) {
	unlock, err := rs.locks.Lock(ctx, id)
	if err != nil {
		return false, err
	}
	defer unlock()
	r, err := rs.chunkRecord(id)
	if isGone(err) {
		return true, nil
	}
	if err != nil || !slices.Contains(r.Replicas, server) {
		return err == nil, err
	}
	left := slices.DeleteFunc(slices.Clone(r.Replicas), func(s dfs.ServerID) bool { return s == server })
	if !rs.mayReduceTo(id, &r, left) {
		return false, nil
	}
	if change == Plan {
		return true, nil
	}
	_, err = rs.reconfigure(ctx, id, r, left, why)
	return err == nil, err
}
