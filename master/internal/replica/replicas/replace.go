package replicas

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/hosts"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairer"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file lets a new machine replace a chunkserver that is permanently gone. The new machine gets
// the same id but has empty disks, so no chunk may list that id when it registers. A stripe may:
// the new machine reports its fragment as missing, and repair rebuilds it.

// Replacement is a replacement in progress: a dead chunkserver's id that is free for another
// machine. The old server cannot register until End is called.
type Replacement struct {
	ID    dfs.ServerID
	Rack  string
	Class string
	fleet *fleet.Fleet
}

// BeginReplacement frees the id of a dead chunkserver, named by id or address, by removing it from
// all configurations. refusal explains why it did not, and what to do: the server is alive, or has
// data that no other server has. Partial work before an error is harmless, and another call
// continues it.
func (rs *Replicas) BeginReplacement(ctx context.Context, node string) (r *Replacement, refusal string, err error) {
	old, refusal := find(rs.Fleet.Servers(), node)
	if refusal != "" {
		return nil, refusal, nil
	}
	name, deadAfter := fmt.Sprintf("chunkserver %s at %s", old.ID, old.Addr), rs.Settings().DeadAfter
	switch {
	case rs.Fleet.SafeMode().On:
		return nil, "the master has just started and does not know yet which replicas the other chunkservers have. Try again in a minute", nil
	case old.State == cluster.Live && old.Draining && rs.Repairer.Mover.ChunksLeft(old.ID) == 0:
		return nil, fmt.Sprintf("%s is empty but still running. Stop it, and try again when it has been down for %v", name, deadAfter), nil
	case old.State == cluster.Live:
		return nil, fmt.Sprintf(
			"%s is live. Run 'dfs admin drain %s' to move its replicas to other chunkservers; "+
				"'dfs admin report' shows when that is done. Then stop it, and try again when it has been down for %v. "+
				"If a code has as many fragments as there are chunkservers, skip the drain",
			name, old.ID, deadAfter), nil
	case old.State != cluster.Dead:
		return nil, fmt.Sprintf("the master has had no heartbeat from %s for %v, and declares it dead after %v. Try again then",
			name, time.Since(old.HeardAt).Round(time.Second), deadAfter), nil
	}
	if !rs.Fleet.BeginForget(old.ID) {
		return nil, "", dfserr.Errorf(dfserr.ErrBusy, "replace %s", name)
	}
	r = &Replacement{ID: old.ID, Rack: old.Rack, Class: old.Class, fleet: rs.Fleet}
	only, err := rs.Repairer.Release(ctx, old.ID, repairer.Plan)
	if err == nil && only == 0 {
		only, err = rs.Repairer.Release(ctx, old.ID, repairer.Begin)
	}
	if err == nil && only == 0 && old.Draining {
		err = rs.Repairer.Mover.SetDraining(ctx, old.ID, false)
	}
	if err == nil && only == 0 {
		err = rs.releaseAddress(ctx, &old)
	}
	if err != nil || only > 0 {
		r.End(false)
	}
	if only > 0 {
		refusal = fmt.Sprintf(
			"%d of the chunks of %s have no complete replica on any other live chunkserver, or too few fragments. "+
				"Start it again with its disks and drain it, or start the chunkservers that are away or dead. "+
				"If that is impossible, 'dfs admin fsck /' shows what is left of each file and how to recover it",
			only, name)
	}
	if err != nil || refusal != "" {
		return nil, refusal, err
	}
	return r, "", nil
}

// releaseAddress records the port 0 for a server, as a relocation does. No leader then takes a
// machine at another address for its clone. The next registration records an address again.
func (rs *Replicas) releaseAddress(ctx context.Context, s *cluster.Server) error {
	host, _, _ := net.SplitHostPort(s.Addr) // the host is only shown
	cmd := &dfsv1.ServerCommand{Server: uint64(s.ID), Addr: net.JoinHostPort(host, "0"), Rack: s.Rack, Class: s.Class}
	return rs.Records.Commit(ctx, &dfsv1.Command{Op: &dfsv1.Command_Server{Server: cmd}})
}

// End lets the id register again. taken means that only the new machine can, because the old one's
// certificate is no longer valid; a registration that was already in progress is then refused.
func (r *Replacement) End(taken bool) { r.fleet.EndReplacement(r.ID, taken) }

// find returns the chunkserver named by an id, with or without leading zeros, or by an address,
// with or without its port. Among servers with the same address it prefers the dead one.
func find(all []cluster.Server, node string) (found cluster.Server, refusal string) {
	node = strings.TrimSpace(node)
	var some []cluster.Server
	for _, s := range all {
		if strings.TrimLeft(s.ID.String(), "0") == strings.TrimLeft(strings.ToLower(node), "0") {
			return s, ""
		}
		if s.Addr == node || hosts.Match(s.Addr, node) {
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
