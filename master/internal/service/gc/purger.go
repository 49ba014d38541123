package gc

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/master/fsm"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// purgeTime is how long one command may block others. Deleting a snapshot must not delay clients
// more than removing its tree does, and with steps of reclaimTime they waited 1.7 times as long.
const purgeTime = reclaimTime / 2

// Purger frees what only deleted snapshots needed, during one term. After an upgrade, its commands
// also give the pins their replication factors.
type Purger struct {
	*term.Term
	unpinned func([]*dfsv1.ChunkConfig)
	wake     chan struct{}
	pacer    // Run owns it
}

// NewPurger returns the purger for a term. It calls unpinned with the chunks whose pins have
// changed and that still exist.
func NewPurger(t *term.Term, unpinned func([]*dfsv1.ChunkConfig)) *Purger {
	return &Purger{Term: t, unpinned: unpinned, wake: make(chan struct{}, 1), pacer: pacer{target: purgeTime, limit: reclaimFirstKeys}}
}

// Wake makes Run look for deleted snapshots. It does not block, and any goroutine may call it.
func (p *Purger) Wake() { async.Wake(p.wake) }

// Run purges the deleted snapshots that earlier terms have left, and more after each signal.
func (p *Purger) Run(ctx context.Context) {
	for {
		began := time.Now()
		more, err := p.step(ctx)
		pause := min(time.Since(began), maxReclaimIdle)
		if err != nil && ctx.Err() == nil {
			p.Log.Warn("cannot free the space of deleted snapshots", "error", err)
			pause = reclaimEvery
		}
		if err == nil && !more {
			select {
			case <-p.wake:
			case <-ctx.Done():
			}
		}
		if async.Sleep(ctx, pause) != nil || ctx.Err() != nil {
			return
		}
	}
}

func (p *Purger) step(ctx context.Context) (more bool, err error) {
	v, err := p.View()
	if err != nil {
		return false, err
	}
	totals, err := v.SnapshotTotals()
	if v.Close(); err != nil || !fsm.NeedsPurge(totals) {
		return false, err
	}
	res, err := p.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Purge{Purge: &dfsv1.PurgeCommand{Limit: uint32(p.limit)}}})
	if err != nil {
		return false, err
	}
	if p.unpinned(res.GetChunks()); res.GetMore() {
		p.pace(p.FSM.LastPurgeDuration())
	}
	return res.GetMore(), nil
}
