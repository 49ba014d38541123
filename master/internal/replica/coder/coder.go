// Package coder converts chunks between replicas and stripes, and rebuilds fragments
// (docs/design/erasure-coding.md). It does not decide which chunks to convert: storage policies,
// writers and the repair planner do.
//
// Every conversion has three steps. A first commit gives the chunk or its stripe a new version.
// Chunkservers then build, sync and verify the new logs under that version. A second commit
// switches to them, and is refused if the version has changed meanwhile.
//
// # Invariants
//
//   - The targets of a conversion are spared from the deletion of strays, from before its first
//     commit until the outcome of its second is known. A deletion that was ordered earlier, even by
//     another leader, names a lower version than the new logs have.
//   - The replicas of a coded chunk are deleted only after all its fragments have been confirmed
//     again since the second commit.
//   - A server that no longer answers for a chunk is fenced before the chunk can be written.
//   - So many fragments have the mark of a decode by then that the others cannot pass for current.
//
// # Locks and goroutines
//
// Each commit is made under the lock of the record that it changes. A chunk's lock comes before
// that of its stripe, as their ids do. Coder.mu is a leaf. Each decode has a goroutine from Env.Go,
// so that it outlives an impatient writer. The other conversions run on their callers' goroutines.
package coder

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/garbage"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicaenv"
	dfsv1 "dfs/proto/dfs/v1"
)

// Configs activates chunks and ends the memberships of their servers.
type Configs interface {
	// Activate makes a chunk's replicas equal. The caller must not hold the chunk's lock.
	Activate(ctx context.Context, id dfs.ChunkID) (chunks.Record, int64, error)
	// Convert commits a command after which the servers in leaving must not answer for the chunk
	// as before. The caller holds the chunk's lock. It returns once the applied state shows the
	// outcome, or the term has ended.
	Convert(id dfs.ChunkID, leaving []dfs.ServerID, cmd *dfsv1.Command) error
}

// Repairs is what a Coder asks of the repair of chunks, and tells it.
type Repairs interface {
	// Spare keeps the servers' logs with an id from being deleted as strays, until release is
	// called. It returns ErrBusy if another conversion uses the id.
	Spare(id dfs.ChunkID, servers []dfs.ServerID) (release func(), err error)
	// Choose picks servers for new logs, and prefers those of a class. With req.OnlyClass it takes
	// no others.
	Choose(class string, req placement.Request) []dfs.ServerID
	// Settled reports whether all replicas of a chunk are whole, and none is being added.
	Settled(id dfs.ChunkID, r *chunks.Record) bool
	// ConfirmFragments asks servers of a stripe for their fragments, and records any defect.
	ConfirmFragments(ctx context.Context, stripe dfs.ChunkID, servers ...dfs.ServerID) error
	// RecordStray reports that a server may have a log that no record lists.
	RecordStray(id dfs.ChunkID, stray repairplan.Stray)
	// StraysOf returns the known logs with an id that no record lists.
	StraysOf(id dfs.ChunkID) []repairplan.Stray
	// MayReturn reports whether a server lacks its fragment, but may have it on an absent disk.
	MayReturn(stripe dfs.ChunkID, server dfs.ServerID) bool
	// RecordCorrupt reports that a replica has corrupt blocks.
	RecordCorrupt(id dfs.ChunkID, server dfs.ServerID)
	// Replaced reports that the servers' logs are new or gone, so their defects no longer apply.
	Replaced(id dfs.ChunkID, servers ...dfs.ServerID)
	// Changed reports that a chunk or a stripe has a new version.
	Changed(id dfs.ChunkID)
}

// Coder carries out the conversions of one term. It is safe for concurrent use.
type Coder struct {
	*replicaenv.Env
	configs Configs
	repairs Repairs
	garbage *garbage.Remover

	// Encodes, Decodes and Rebuilds count the conversions that have succeeded.
	Encodes, Decodes, Rebuilds atomic.Int64

	reserveUse chan struct{} // holds a token while an encode writes to a full server

	mu      sync.Mutex
	decodes map[dfs.ChunkID]*decode // guarded by mu; those in progress
}

// New returns the Coder of a term.
func New(e *replicaenv.Env, configs Configs, repairs Repairs, rm *garbage.Remover) *Coder {
	return &Coder{
		Env: e, configs: configs, repairs: repairs, garbage: rm, reserveUse: make(chan struct{}, 1),
		decodes: map[dfs.ChunkID]*decode{},
	}
}

// renew commits a new version for a chunk or a stripe, and returns it.
func (c *Coder) renew(ctx context.Context, id dfs.ChunkID, expect dfs.Version) (dfs.Version, error) {
	cmd := &dfsv1.RenewCommand{Chunk: uint64(id), ExpectVersion: uint64(expect)}
	return c.begin(ctx, id, &dfsv1.Command{Op: &dfsv1.Command_Renew{Renew: cmd}})
}

// begin makes the first commit of a conversion, and returns the version that it has created.
func (c *Coder) begin(ctx context.Context, id dfs.ChunkID, cmd *dfsv1.Command) (dfs.Version, error) {
	unlock, err := c.Locks.Lock(ctx, id)
	if err != nil {
		return 0, err
	}
	defer unlock()
	res, err := c.Meta.Propose(ctx, cmd)
	return dfs.Version(res.GetIndex()), err
}

// processes returns the present processes of the servers.
func (c *Coder) processes(servers ...dfs.ServerID) []fleet.Process {
	list := make([]fleet.Process, len(servers))
	for i, id := range servers {
		s, _ := c.Fleet.Lookup(id)
		list[i] = fleet.Process{Server: id, Incarnation: s.Incarnation}
	}
	return list
}

// checkTargets returns an error if a target has stopped or restarted since it was chosen, because
// its disk may be empty now. It does so too if the target is being drained, because the drain has
// not counted the new log.
func (c *Coder) checkTargets(targets ...fleet.Process) error {
	for _, p := range targets {
		if s, _ := c.Fleet.Lookup(p.Server); s.Incarnation != p.Incarnation || !fleet.AliveNow(s, time.Now()) || s.Draining {
			return dfserr.Errorf(dfserr.ErrUnavailable, "chunkserver %s has stopped, has restarted or is being drained", p.Server)
		}
	}
	return nil
}

// dropStrays deletes the servers' logs with an id, unless a record lists them or they may still be
// needed. The repair of chunks deletes what remains, or a later chunk report reveals it.
func (c *Coder) dropStrays(ctx context.Context, id dfs.ChunkID, version dfs.Version, servers []dfs.ServerID) {
	var wg sync.WaitGroup
	for _, server := range servers {
		s, known := c.Fleet.Lookup(server)
		if !known || s.State == cluster.Dead {
			continue
		}
		wg.Go(func() {
			items := []chunkcalls.Item{{Chunk: id, Version: version}}
			// A server whose heartbeats are only late may continue without another chunk report.
			if s.State != cluster.Live || c.garbage.DropStrays(ctx, &garbage.Pass{Server: server}, items, garbage.Unexplained) != nil {
				c.repairs.RecordStray(id, repairplan.Stray{Server: server, Version: version})
			}
		})
	}
	wg.Wait()
}
