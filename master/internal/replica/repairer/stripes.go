package repairer

import (
	"context"
	"errors"
	"slices"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/state/flaw"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has what repair does differently for erasure-coded chunks. It sees their stripes
// instead of the chunks. A stripe never loses or gains a member: a rebuild replaces one.

// Coder converts chunks for a Repairer.
type Coder interface {
	// Rebuild has target store one fragment of a stripe, and records it as that fragment's server.
	Rebuild(ctx context.Context, stripe dfs.ChunkID, expect dfs.Version, index int, target dfs.ServerID, share dfs.Share) error
	// Abandon ends an encode that nothing is carrying out.
	Abandon(ctx context.Context, id dfs.ChunkID) error
	// Rescue replaces a stripe that is lost by a server's former replica, if that is equal to it.
	Rescue(ctx context.Context, id dfs.ChunkID, server dfs.ServerID) error
	// Salvage replaces a stripe that has lost blocks by replicas.
	Salvage(ctx context.Context, id dfs.ChunkID, accepted bool) error
}

// Spare keeps the servers' logs with an id from being deleted as strays, until release is called.
// It returns ErrBusy if another conversion uses the id.
func (r *Repairer) Spare(id dfs.ChunkID, servers []dfs.ServerID) (release func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, busy := r.converting[id]; busy {
		return nil, dfserr.Errorf(dfserr.ErrBusy, "chunk %s is being converted", id)
	}
	r.converting[id] = slices.Clone(servers)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.converting, id)
	}, nil
}

// abandonedLocked reports whether a chunk has an incomplete stripe that nothing is building.
func (r *Repairer) abandonedLocked(id dfs.ChunkID, rec *chunks.Record) bool {
	if rec.Encoding == 0 {
		return false
	}
	_, converting := r.converting[id]
	return !converting
}

// Choose picks servers for the logs of a conversion, and prefers those of a class.
func (r *Repairer) Choose(class string, req placement.Request) []dfs.ServerID {
	req.Class = class
	r.mu.Lock()
	defer r.mu.Unlock()
	r.updatePlacerLocked()
	servers := r.placer.Choose(req).Replicas
	for _, s := range servers {
		r.placer.AddLoad(s, 1)
	}
	return servers
}

// Settled reports whether all replicas of a chunk, or all fragments of a stripe, are whole and on
// live servers, and none is being added.
func (r *Repairer) Settled(id dfs.ChunkID, rec *chunks.Record) bool {
	good, _ := r.Defects.Count(id, rec, r.Fleet.States())
	r.mu.Lock()
	_, copying := r.inFlight[id]
	r.mu.Unlock()
	return good == len(rec.Replicas) && len(rec.Joining) == 0 && !copying && !slices.ContainsFunc(rec.Replicas, func(s dfs.ServerID) bool {
		return !r.Fleet.Alive(s)
	})
}

// stripeIsWhole reports whether a coded chunk has all its fragments on live servers.
func (r *Repairer) stripeIsWhole(rec *chunks.Record) bool {
	stripe, err := r.Records.Chunk(rec.Coded.ID)
	return err == nil && r.Defects.confirmed(rec.Coded.ID, &stripe)
}

// stripeIsLost reports whether a coded chunk has too few fragments, even with those on servers that
// are away.
func (r *Repairer) stripeIsLost(rec *chunks.Record) bool {
	left := slices.DeleteFunc(slices.Clone(rec.Coded.Servers), func(s dfs.ServerID) bool {
		_, known := r.Fleet.Lookup(s)
		return !known || r.Fleet.Dead(s) || r.Defects.Of(rec.Coded.ID, s)&DefectMissing != 0
	})
	return len(left) < rec.Coded.Code.Data
}

// confirmed reports whether every member is alive, has reported, and has no defect.
func (ds *Defects) confirmed(id dfs.ChunkID, rec *chunks.Record) bool {
	return ds.wholeReplicas(id, rec) == len(rec.Replicas)
}

// ConfirmFragments asks servers of a stripe for their fragments, and records any defect. It takes
// the place of an activation: a fragment never changes, so one with the right header lacks nothing.
// It returns an error unless all are there.
func (r *Repairer) ConfirmFragments(ctx context.Context, id dfs.ChunkID, servers ...dfs.ServerID) error {
	unlock, err := r.Locks.Lock(ctx, id) // a rebuild must not end between a question and its result
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := r.Records.Chunk(id)
	if err != nil {
		return err
	}
	errs := make([]error, len(rec.Replicas))
	var wg sync.WaitGroup
	for i, s := range rec.Replicas {
		if slices.Contains(servers, s) {
			wg.Go(func() { errs[i] = r.confirmFragment(ctx, id, i, s) })
		}
	}
	wg.Wait()
	r.Changed(id)
	return errors.Join(errs...)
}

func (r *Repairer) confirmFragment(ctx context.Context, id dfs.ChunkID, index int, server dfs.ServerID) error {
	known, _ := r.Fleet.Lookup(server)
	state, err := r.Calls.StatWithin(ctx, chunkcalls.StatTimeout, server, id)
	found := fragmentDefects(state, err, index)
	if found&(DefectStale|DefectMissing) == 0 {
		r.Defects.ClearCompared(id, []fleet.Process{{Server: server, Incarnation: known.Incarnation}})
	}
	if found == DefectMissing {
		r.Defects.Update(id, server, 0, DefectStale)
	}
	if r.Defects.Update(id, server, found, 0); found != 0 {
		return dfserr.Errorf(dfserr.ErrNoReplica, "chunkserver %s has not confirmed fragment %d of stripe %s", server, index, id)
	}
	return nil
}

// fragmentDefects interprets a server's answer about the fragment with an index. A fragment of
// which nothing is known counts as stale, so that the server is asked again.
func fragmentDefects(state *dfsv1.ReplicaState, err error, index int) (d Defect) {
	switch header := state.GetFragment(); {
	case records.IsGone(err), header != nil && int(header.GetIndex()) != index:
		return DefectMissing
	case err != nil:
		return DefectStale
	case header == nil || flaw.Any(state, flaw.Corrupt):
		d = DefectCorrupt
	}
	if flaw.Any(state, flaw.ReadOnly) {
		d |= DefectReadOnly
	}
	return d
}

// confirmSuspects is ConfirmFragments for the live servers whose fragments are in doubt.
func (r *Repairer) confirmSuspects(ctx context.Context, id dfs.ChunkID, rec *chunks.Record) error {
	var servers []dfs.ServerID
	for _, p := range r.Defects.Suspects(id, rec) {
		if r.Fleet.Alive(p.Server) {
			servers = append(servers, p.Server)
		}
	}
	return r.ConfirmFragments(ctx, id, servers...)
}

// rebuild executes a Copy command for a stripe.
func (r *Repairer) rebuild(ctx context.Context, c repairplan.Command) {
	fragment, err := r.fragmentFor(ctx, c)
	if err == nil {
		err = r.coder.Rebuild(ctx, c.Chunk, c.Version, fragment, c.Target, c.Share)
	}
	// A new version is no fault of the servers, so the next attempt need not wait.
	outdated := errors.Is(err, dfserr.ErrStaleVersion) || records.IsGone(err)
	if err != nil && !outdated && ctx.Err() == nil {
		r.Log.Warn("cannot rebuild fragment", "stripe", c.Chunk.String(), "target", c.Target.String(), "error", err)
	}
	if errors.Is(err, dfserr.ErrCorrupt) {
		r.salvageStripe(ctx, c.Chunk)
	}
	r.mu.Lock()
	if outdated {
		r.withdrawLocked(c)
	}
	r.endCopyLocked(c.Chunk, c.Target, err != nil)
	r.mu.Unlock()
	// The target may have stored the fragment all the same, unless it lacked space or sources.
	if err != nil && !errors.Is(err, dfserr.ErrNoSpace) && !errors.Is(err, dfserr.ErrNoReplica) && !errors.Is(err, dfserr.ErrCorrupt) {
		r.RecordStray(c.Chunk, repairplan.Stray{Server: c.Target, Version: c.Version})
	}
	r.Changed(c.Chunk)
}

// fragmentFor returns the fragment that the target of a command should get. A target that has a
// stray keeps that fragment if the stripe lacks it or has it in a crowded domain, which needs no
// other and destroys none. It fails if the target does not say which fragment it has.
func (r *Repairer) fragmentFor(ctx context.Context, c repairplan.Command) (int, error) {
	rec, err := r.Records.Chunk(c.Chunk)
	if err != nil || slices.Contains(rec.Replicas, c.Target) || !r.mayHaveStray(c.Chunk, c.Target) {
		return c.Fragment, err
	}
	state, err := r.Calls.Stat(ctx, c.Target, c.Chunk)
	if records.IsGone(err) || errors.Is(err, dfserr.ErrDiskFailed) || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrFormat) {
		return c.Fragment, nil
	}
	index := int(state.GetFragment().GetIndex())
	if err != nil || state.GetFragment() == nil || index >= len(rec.Replicas) {
		return c.Fragment, err
	}
	if listed := rec.Replicas[index]; r.Fleet.Alive(listed) && r.Defects.Of(c.Chunk, listed) == 0 && !r.improves(c.Chunk, &rec, index, c.Target) {
		return c.Fragment, nil
	}
	return index, nil
}

// stripeShape is what a limit for racks depends on, besides the ring.
type stripeShape struct {
	class string
	code  dfs.Code
}

// perRackLocked returns the most fragments of a stripe that one rack should have, or 0 for any
// number. If the stripe's own limit does not let it survive a rack, as when the cluster had only
// one at the time, it gets the best limit that the present racks allow.
func (r *Repairer) perRackLocked(rec *chunks.Record) int {
	own := rec.Fragments.PerRack
	shape := stripeShape{rec.Class, dfs.Code{Data: rec.Fragments.Data, Parity: len(rec.Replicas) - rec.Fragments.Data}}
	if own > 0 && own <= shape.code.Parity {
		return own
	}
	best, known := r.rackLimits[shape]
	if !known {
		best = r.placer.Ring().PerRack(shape.class, shape.code)
		r.rackLimits[shape] = best
	}
	if own == 0 || best > 0 && best < own {
		return best
	}
	return own
}
