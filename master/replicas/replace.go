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

// This file lets a new machine replace a chunkserver that is permanently gone. The new machine gets
// the same id but has empty disks, so no chunk may list that id when it registers.

// Replacement is a replacement in progress: a dead chunkserver's id that is free for another
// machine. The old server cannot register until Over is called.
type Replacement struct {
	ID   dfs.ServerID
	Rack string
	rs   *Replicas
}

// BeginReplacement frees the id of a dead chunkserver, named by id or address, by removing it from
// all configurations. refusal explains why it did not, and what to do: the server is alive, or has
// data that no other server has. Partial work before an error is harmless, and another call
// continues it.
func (rs *Replicas) BeginReplacement(ctx context.Context, node string) (s *Replacement, refusal string, err error) {
	old, refusal := find(rs.fleet.snapshot(), node)
	if refusal != "" {
		return nil, refusal, nil
	}
	name, deadAfter := fmt.Sprintf("chunkserver %s at %s", old.ID, old.Addr), rs.Settings().DeadAfter
	switch {
	case rs.fleet.safeMode().On:
		return nil, "the master has just started and does not know yet which replicas the other chunkservers have. Try again in a minute", nil
	case old.State == cluster.Live && old.Draining && rs.ChunksLeft(old.ID) == 0:
		return nil, fmt.Sprintf("%s is empty but still running. Stop it, and try again when it has been down for %v", name, deadAfter), nil
	case old.State == cluster.Live:
		return nil, fmt.Sprintf(
			"%s is live. Run 'dfs admin drain %s' to move its replicas to other chunkservers; "+
				"'dfs admin report' shows when that is done. Then stop it, and try again when it has been down for %v",
			name, old.ID, deadAfter), nil
	case old.State != cluster.Dead:
		return nil, fmt.Sprintf("the master has had no heartbeat from %s for %v, and declares it dead after %v. Try again then",
			name, time.Since(old.HeardAt).Round(time.Second), deadAfter), nil
	}
	if !rs.fleet.beginForget(old.ID) {
		return nil, "", dfserr.Errorf(dfserr.ErrBusy, "replace %s", name)
	}
	s = &Replacement{ID: old.ID, Rack: old.Rack, rs: rs}
	only, err := rs.release(ctx, old.ID, Plan)
	if err == nil && only == 0 {
		only, err = rs.release(ctx, old.ID, Begin)
	}
	if err == nil && only == 0 && old.Draining {
		err = rs.setDraining(ctx, old.ID, false)
	}
	if err != nil || only > 0 {
		s.End(false)
	}
	if only > 0 {
		refusal = fmt.Sprintf(
			"%d of the chunks of %s have no complete replica on any other live chunkserver. "+
				"Start it again with its disks and drain it, or start the chunkservers that are away or dead. "+
				"If that is impossible, 'dfs admin fsck /' shows what is left of each file and how to recover it",
			only, name)
	}
	if err != nil || refusal != "" {
		return nil, refusal, err
	}
	return s, "", nil
}

// End lets the id register again. taken means that only the new machine can, because the old one's
// certificate is no longer valid; a registration that was already in progress is then refused.
func (s *Replacement) End(taken bool) {
	f := s.rs.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endLeavingLocked(s.ID, taken)
}

// MayJoin returns ErrServerConflict if a machine wants to join under the id of a chunkserver that
// runs on another machine. The running server would be locked out, along with any data that only it
// has. This happens when a replaced machine returns, or a data directory was copied. host is the
// newcomer's host, or "" for this machine.
func (rs *Replicas) MayJoin(id dfs.ServerID, host string) error {
	f := rs.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	reg := f.registrations[id]
	if reg == nil || reg.host == host || reg.host == "" || host == "" {
		return nil
	}
	s, _ := f.state.Lookup(id, time.Now())
	return dfserr.Errorf(dfserr.ErrServerConflict,
		"chunkserver %s is running at %s. If that machine has replaced this one, "+
			"or this one's data was copied from it, empty the data directory here and join as a new chunkserver. "+
			"If it is the same machine, stop the chunkserver first",
		id, s.Addr)
}

// find returns the chunkserver named by an id, with or without leading zeros, or by an address,
// with or without its port. Among servers with the same address it prefers the dead one.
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
		return found, fmt.Sprintf("unknown chunkserver %.100q: 'dfs admin report' lists each one with its id (Server) and address (Name)",
			node)
	case 1:
		return some[0], ""
	}
	ids := make([]string, len(some))
	for i, s := range some {
		ids[i] = s.ID.String()
	}
	return found, fmt.Sprintf("%d chunkservers have had the address %s: specify one by its id (%s)",
		len(some), node, strings.Join(ids, ", "))
}

// release removes a dead server from the configurations of its chunks, or with Plan only checks
// whether it could. It returns the number of chunks that must keep the server because no live
// replica is as good.
func (rs *Replicas) release(ctx context.Context, server dfs.ServerID, change Change) (only int64, err error) {
	var kept atomic.Int64
	_, failed := rs.maintain(ctx, onServers(server), releaseParallelism, func(_ dfs.ChunkID, r *chunks.Record, _ serverStates) bool {
		return slices.Contains(r.Replicas, server)
	}, func(ctx context.Context, id dfs.ChunkID) error {
		gone, err := rs.releaseChunk(ctx, id, server, change, "another machine replaces chunkserver "+server.String())
		if err == nil && !gone {
			kept.Add(1)
		}
		return err
	})
	if failed > 0 {
		err = dfserr.Errorf(dfserr.ErrUnavailable, "%d chunks of chunkserver %s could not be reconfigured", failed, server)
	}
	return kept.Load(), errors.Join(err, ctx.Err())
}

// releaseChunk removes a server from a chunk's configuration, unless it may have data that no other
// replica has. It reports whether the server is out or, with Plan, could be removed.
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
