package admin

import (
	"dfs/internal/dfs"
	"dfs/master/chunks"
	dfsv1 "dfs/proto/dfs/v1"
)

// misplaced returns a chunk's margin if a machine or a rack has too many of its members, or nil.
func (p *fsckPage) misplaced(id dfs.ChunkID, r *chunks.Record) *dfsv1.Margin {
	if r.Coded != nil {
		stripe := r.StripeRecord(id, 0)
		if p.totals.GetRacks() > 1 { // only the stored record has the stripe's own limit
			if stored, ok, _ := p.view.Chunk(r.Coded.ID); ok {
				stripe = stored
			}
		}
		r = &stripe
	}
	if v := p.replicas.Repairer.Judge(r); v.Misplaced() {
		return p.replicas.Fleet.MarginProto(&v.Margin)
	}
	return nil
}

// countMisplaced adds a chunk that has no other problem to the totals and the findings, if it is
// misplaced.
func (p *fsckPage) countMisplaced(c *checkedChunk) {
	if c.misplaced == nil {
		return
	}
	if p.totals.Misplaced++; c.isCoded() {
		p.totals.MisplacedCoded++
	}
	if p.listMisplaced {
		p.report(c, "misplaced").Margin = c.misplaced
	}
}
