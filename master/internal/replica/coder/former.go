package coder

import (
	"cmp"
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/state/flaw"
)

// This file keeps a former stripe from passing for current data after a restore
// (docs/design/erasure-coding.md#restores).

// markFormer durably marks fragments of a chunk that is about to continue with replicas. It returns
// nil as soon as it has marked enough, so that a slow server delays no writer.
func (c *Coder) markFormer(ctx context.Context, r *chunks.Record) error {
	stripe, err := c.Records.Chunk(r.Coded.ID)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	servers := slices.DeleteFunc(slices.Clone(stripe.Replicas), func(s dfs.ServerID) bool { return !c.Fleet.Alive(s) })
	results := make(chan error, len(servers))
	for _, server := range servers {
		go func() { results <- c.Calls.MarkFormer(ctx, server, r.Coded.ID, stripe.Version) }()
	}
	defer cancel()
	missing := chunks.MarksForDecode(r.Coded.Code)
	for range servers {
		if failed := <-results; failed != nil {
			err = cmp.Or(err, failed)
		} else if missing--; missing == 0 {
			cancel()
		}
	}
	if missing > 0 {
		return dfserr.Errorf(dfserr.ErrUnavailable, "%d more fragments of stripe %s must record its decode (%v)", missing, r.Coded.ID, err)
	}
	return nil
}

// checkCurrent returns ErrNoReplica unless the fragments of a withheld stripe prove that its chunk
// was not decoded.
func (c *Coder) checkCurrent(ctx context.Context, id dfs.ChunkID, s *chunks.Coding) error {
	unmarked := map[uint32]bool{}
	for _, stray := range c.repairs.StraysOf(s.ID) {
		if !c.Fleet.Alive(stray.Server) {
			continue
		}
		switch state, _ := c.Calls.Stat(ctx, stray.Server, s.ID); { // a fragment that does not answer proves nothing
		case flaw.Any(state, flaw.Former):
			return errWithheld(id)
		case state.GetFragment() != nil:
			unmarked[state.GetFragment().GetIndex()] = true
		}
	}
	if !chunks.ProvesNoDecode(s.Code, len(unmarked)) {
		return errWithheld(id)
	}
	return nil
}

func errWithheld(id dfs.ChunkID) error {
	return dfserr.Errorf(dfserr.ErrNoReplica,
		"chunk %s may have been written after it was coded: start the chunkservers that the restore has missed, or revert its file", id)
}

// AcceptStripe makes a chunk continue with its withheld stripe, for an administrator who accepts
// that it may lack later writes. servers have its fragments.
func (c *Coder) AcceptStripe(ctx context.Context, stripe dfs.ChunkID, servers []dfs.ServerID) (err error) {
	accepted := false
	for _, server := range servers {
		failed := c.relist(ctx, stripe, server)
		accepted, err = accepted || failed == nil, cmp.Or(err, failed)
	}
	if !accepted {
		return err
	}
	c.repairs.Changed(stripe) // repair lists any others
	return nil
}

// relist records a server for the fragment that it has as a stray.
func (c *Coder) relist(ctx context.Context, stripe dfs.ChunkID, server dfs.ServerID) error {
	state, err := c.Calls.Stat(ctx, server, stripe)
	if err != nil {
		return err
	}
	s, err := c.Records.Chunk(stripe)
	if err != nil {
		return err
	}
	index := int(state.GetFragment().GetIndex())
	if state.GetFragment() == nil || index >= len(s.Replicas) || !dfs.IsNoServer(s.Replicas[index]) {
		return dfserr.Errorf(dfserr.ErrNoReplica, "chunkserver %s has no fragment that stripe %s lacks", server, stripe)
	}
	return c.rebuild(ctx, stripe, &s, index, server, 0)
}
