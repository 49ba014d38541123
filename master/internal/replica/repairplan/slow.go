package repairplan

import (
	"slices"

	"dfs/internal/dfs"
)

func (c *Chunk) slow(id dfs.ServerID) bool { return slices.Contains(c.Slow, id) }

// leavesSlow makes t a move if its chunk, which lacks nothing, has a slow member that a fast server
// can replace.
func (p *Planner) leavesSlow(t *task) bool {
	c := &t.chunk
	for i, m := range c.Members {
		if !c.slow(m.Server) {
			continue
		}
		target := p.relocationTarget(c, i, slices.Concat(t.badStrays(), c.Slow))
		if n, ok := p.placer.Node(target); ok && !n.Slow && p.ReplacingSlow(*c, target) != nil {
			t.class, c.Target, t.reason = classMove, target, "writers wait for a slow replica"
			return true
		}
	}
	return false
}

// ReplacingSlow returns the configuration in which target replaces a slow one.
// It returns nil if the chunk lacks a good replica, or needs the slow ones for its spread.
func (p *Planner) ReplacingSlow(c Chunk, target dfs.ServerID) []dfs.ServerID {
	if len(c.Members) != c.Want || len(c.servers(Good)) != c.Want {
		return nil
	}
	c.Members = append(slices.Clone(c.Members), Replica{target, Good})
	kept := p.trimmed(&c, c.Want)
	dropped := func(id dfs.ServerID) bool { return id != target && c.member(id) && !slices.Contains(kept, id) }
	if !slices.ContainsFunc(c.Slow, dropped) {
		return nil
	}
	return kept
}

// fastest returns those of a chunk's servers that are not slow, or all if there are none.
func (p *Planner) fastest(c *Chunk, ids []dfs.ServerID) []dfs.ServerID {
	fast := slices.DeleteFunc(slices.Clone(ids), func(id dfs.ServerID) bool {
		n, _ := p.placer.Node(id)
		return n.Slow || c.slow(id)
	})
	if len(fast) == 0 {
		return ids
	}
	return fast
}
