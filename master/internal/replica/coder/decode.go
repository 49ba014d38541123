package coder

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/placement"
	dfsv1 "dfs/proto/dfs/v1"
)

// decode is a decode in progress. err may be read once done is closed.
type decode struct {
	done     chan struct{}
	err      error
	accepted bool // as for Salvage
}

const (
	// decodeAttempts bounds the attempts of one decode. Each avoids the targets that have failed.
	decodeAttempts = 3
	// stragglerWait is the least time that a decode waits for its other targets once it has enough
	// replicas for a write. It waits at least as long again as those took.
	stragglerWait = 2 * time.Second
)

// Decode replaces the stripe of a chunk by replicas in a class. It does nothing if the chunk is not
// coded. If ctx ends first, it returns ErrBusy and the decode goes on. ErrNoSpace lasts until space
// is freed or added, and ErrTooFewReplicas until chunkservers return. ErrNotExist means that no
// file or snapshot has the chunk any more.
func (c *Coder) Decode(ctx context.Context, id dfs.ChunkID, class string) error {
	return c.awaitDecode(ctx, id, class, false)
}

// awaitDecode starts a decode unless one is in progress, and waits for it.
func (c *Coder) awaitDecode(ctx context.Context, id dfs.ChunkID, class string, accepted bool) error {
	c.mu.Lock()
	d, running := c.decodes[id]
	if !running {
		d = &decode{done: make(chan struct{}), accepted: accepted}
		c.decodes[id] = d
	}
	c.mu.Unlock()
	if !running {
		c.Go(func(ctx context.Context) {
			d.err = c.decodeRetrying(ctx, id, class)
			c.mu.Lock()
			delete(c.decodes, id)
			c.mu.Unlock()
			close(d.done)
		})
	}
	async.BeforeWait(ctx)
	select {
	case <-d.done:
		return d.err
	case <-ctx.Done():
	case <-c.Context.Done(): // the goroutine may never have started
	}
	return dfserr.Errorf(dfserr.ErrBusy, "chunk %s is being decoded", id)
}

// refusals holds the targets that have failed during one decode.
type refusals map[dfs.ServerID]error

// decodeRetrying repeats a decode with other targets. It returns only errors that a client
// understands as such of the write that is waiting.
func (c *Coder) decodeRetrying(ctx context.Context, id dfs.ChunkID, class string) (err error) {
	refused := refusals{}
	for range decodeAttempts {
		var r chunks.Record
		if r, err = c.Records.Chunk(id); err != nil || r.Coded == nil {
			return err
		}
		if err := c.checkReadable(id, &r); err != nil {
			return err
		}
		targets, placeErr := c.placeReplicas(id, &r, class, refused)
		if placeErr != nil {
			return placeErr
		}
		if err = c.decode(ctx, id, &r, targets, class, refused); err == nil || ctx.Err() != nil {
			break
		}
		if errors.Is(err, errTooMuchLost) {
			return err
		}
		if lackedFragments(err) {
			// Other targets would read the same fragments, but their servers may be back soon.
			return dfserr.Errorf(dfserr.ErrTooFewReplicas, "%v", err)
		}
	}
	if err != nil {
		return dfserr.Errorf(dfserr.BusyAfter(err), "chunk %s cannot be decoded at the moment (%v)", id, err)
	}
	return nil
}

// lackedFragments reports whether a decode has failed because it could not read the stripe.
func lackedFragments(err error) bool {
	return errors.Is(err, dfserr.ErrNoReplica) || errors.Is(err, dfserr.ErrCorrupt)
}

// checkReadable returns an error that names the missing servers if a decode cannot succeed.
func (c *Coder) checkReadable(id dfs.ChunkID, r *chunks.Record) error {
	if safe := c.Fleet.SafeMode(); safe.On {
		return dfserr.Errorf(dfserr.ErrSafeMode, "decode chunk %s: %s", id, safe)
	}
	var away []string
	for _, server := range r.Coded.Servers {
		if s, _ := c.Fleet.Lookup(server); dfs.IsNoServer(server) {
			away = append(away, "one that was missing during the restore")
		} else if !fleet.AliveNow(s, time.Now()) {
			away = append(away, server.String()+" at "+s.Addr)
		}
	}
	if code := r.Coded.Code; len(away) > code.Parity {
		// The writer waits for them, as it does for the servers of replicas, even dead ones.
		return dfserr.Errorf(dfserr.ErrTooFewReplicas, "chunk %s has the code %s, and %d of its fragments are not available: start the chunkservers %s",
			id, code, len(away), strings.Join(away, ", "))
	}
	return nil
}

// needed returns how many replicas a chunk must have to be written.
func (c *Coder) needed(r *chunks.Record) int {
	return dfs.MinReplicas(int(max(1, r.Replication)), c.Settings().MinReplicas)
}

// placeReplicas chooses the targets of a decode, at least as many as a write needs.
func (c *Coder) placeReplicas(id dfs.ChunkID, r *chunks.Record, class string, refused refusals) ([]dfs.ServerID, error) {
	req := placement.Request{Chunk: id, Replicas: int(max(1, r.Replication)), NeedBytes: max(r.Coded.Length, dfs.MinChunkSize)}
	for server := range refused {
		req.Exclude = append(req.Exclude, server)
	}
	targets, need := c.repairs.Choose(class, req), c.needed(r)
	if len(targets) >= need {
		return targets, nil
	}
	// A server that is briefly away, or has failed for another reason, may soon take a replica.
	var full []dfs.ServerID
	for server, err := range refused {
		if errors.Is(err, dfserr.ErrNoSpace) {
			full = append(full, server)
		}
	}
	if others := c.Fleet.Others(full, req.NeedBytes, need); others.Full+len(full) > 0 && others.Live-others.Full < need {
		return nil, dfserr.Errorf(dfserr.ErrNoSpace,
			"chunk %s is erasure-coded, and changing it needs %d bytes of free space on each of %d chunkservers: remove files or add a disk",
			id, req.NeedBytes, need)
	}
	return nil, dfserr.Errorf(dfserr.ErrTooFewReplicas, "decode chunk %s: %d chunkservers can take a replica, but %d are needed", id, len(targets), need)
}

// decode makes one attempt, and adds the targets that fail to refused.
func (c *Coder) decode(ctx context.Context, id dfs.ChunkID, r *chunks.Record, targets []dfs.ServerID, class string, refused refusals) error {
	release, err := c.repairs.Spare(id, targets)
	if err != nil {
		return err
	}
	var stored, corrupt []dfs.ServerID
	if r.Version, err = c.renew(ctx, id, r.Version); err != nil {
		release()
		return err
	}
	if stored, corrupt, err = c.storeReplicas(ctx, id, r, targets, refused); err == nil {
		if err = c.markFormer(ctx, r); c.isAccepted(id) { // what is left of such a stripe may be unwritable
			err = nil
		}
	}
	if err == nil {
		err = c.finishDecode(ctx, id, r, stored, class)
	}
	release()
	if err == nil {
		for _, s := range corrupt { // their own reports may have come before they were members
			c.repairs.RecordCorrupt(id, s)
		}
		c.Decodes.Add(1)
		c.Log.Debug("chunk decoded", "chunk", id.String(), "replicas", len(stored))
		c.repairs.Replaced(r.Coded.ID, r.Coded.Servers...)
		c.repairs.Changed(r.Coded.ID)
		c.repairs.Changed(id)
		c.garbage.DropSuperseded(ctx, id, r)
		targets = slices.DeleteFunc(targets, func(s dfs.ServerID) bool { return slices.Contains(stored, s) })
	}
	// Such a target has stored nothing, and a supposed stray would keep allowedLoss at zero.
	targets = slices.DeleteFunc(targets, func(s dfs.ServerID) bool { return lackedFragments(refused[s]) })
	version := r.Version
	c.Go(func(ctx context.Context) { c.dropStrays(ctx, id, version, targets) })
	return err
}

// storeReplicas has each target store a replica, and returns those that have, if they are enough.
// corrupt lists the targets that have given up blocks.
func (c *Coder) storeReplicas(
	ctx context.Context, id dfs.ChunkID, r *chunks.Record, targets []dfs.ServerID, refused refusals,
) (stored, corrupt []dfs.ServerID, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type outcome struct {
		fleet.Process
		lost bool
		err  error
	}
	began, outcomes := time.Now(), make(chan outcome, len(targets))
	mayLose, givenUp := c.allowedLoss(id, r)
	for _, p := range c.processes(targets...) {
		config := c.Calls.ForReader(c.Records.Config(id, r), p.Server)
		req := &dfsv1.DecodeChunkRequest{Config: config, MaxLostBytes: mayLose, GivenUp: givenUp}
		go func() {
			lost, err := c.Calls.Decode(ctx, p.Server, req)
			outcomes <- outcome{p, lost, err}
		}()
	}
	need, results := c.needed(r), map[dfs.ServerID]outcome{}
	for succeeded := 0; len(results) < len(targets); {
		o := <-outcomes
		results[o.Server] = o
		if o.err != nil {
			continue
		}
		if succeeded++; succeeded == need {
			giveUp := time.AfterFunc(max(stragglerWait, time.Since(began)), cancel)
			defer giveUp.Stop()
		}
	}
	for _, server := range targets {
		o := results[server]
		if o.lost {
			corrupt = append(corrupt, server)
		}
		if o.err == nil {
			o.err = c.checkTargets(o.Process)
		}
		if o.err == nil {
			stored = append(stored, server)
		} else {
			refused[server], err = o.err, o.err
		}
	}
	if mayLose > 0 && !slices.ContainsFunc(targets, func(s dfs.ServerID) bool { return !errors.Is(results[s].err, dfserr.ErrCorrupt) }) {
		return nil, nil, dfserr.Errorf(errTooMuchLost, "%v", err)
	}
	if len(stored) < need {
		return nil, nil, err
	}
	if len(corrupt) > 0 {
		if still, _ := c.allowedLoss(id, r); still == 0 { // a disk may have left during the decode
			return nil, nil, dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s has bad blocks that a chunkserver may still supply", id)
		}
	}
	return stored, corrupt, nil
}

// finishDecode makes the second commit of a decode.
func (c *Coder) finishDecode(ctx context.Context, id dfs.ChunkID, r *chunks.Record, replicas []dfs.ServerID, class string) error {
	unlock, err := c.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	finish := &dfsv1.FinishDecodeCommand{Chunk: uint64(id), ExpectVersion: uint64(r.Version), Replicas: dfs.Recast[uint64](replicas), Class: class}
	if err = c.configs.Convert(id, r.Coded.Servers, &dfsv1.Command{Op: &dfsv1.Command_FinishDecode{FinishDecode: finish}}); err == nil {
		c.repairs.Replaced(id, replicas...)
	}
	return err
}
