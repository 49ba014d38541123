package repairplan

import (
	"slices"

	"dfs/internal/dfs"
)

// salvage returns the next task for a chunk that has corrupt replicas and no better ones, or nil.
// Its intact blocks need as many copies as those of any chunk, and must not hold up a drain.
func (c *Chunk) salvage() *task {
	bad, want := c.servers(Corrupt), max(1, c.Want)
	t := &task{chunk: *c, salvages: true, reason: describe(c)}
	switch dead := c.servers(Dead); {
	case len(bad) == 0 || len(c.servers(Away)) > 0:
		return nil
	case len(bad) < want:
		t.class = classCopy
	case len(bad)-len(c.Leaving) < want:
		t.class = classDrain
	case len(dead) > 0:
		t.class, t.replicas = classTrim, c.without(dead)
	case len(c.Leaving) > 0:
		t.class, t.replicas = classTrim, c.without(c.Leaving)
	default:
		return nil
	}
	return t
}

// staying returns the members that will still count after the task's copy.
func (t *task) staying() []dfs.ServerID {
	if !t.salvages {
		return t.chunk.servers(Good, Away)
	}
	return slices.DeleteFunc(t.chunk.servers(Corrupt), func(id dfs.ServerID) bool { return slices.Contains(t.chunk.Leaving, id) })
}

// Salvaged is Joined for a copy of a corrupt replica. It keeps the corrupt members, because the
// copy may lack blocks that they have.
func Salvaged(c Chunk, target dfs.ServerID) []dfs.ServerID {
	if len(c.servers(Good, Draining, Corrupt)) == 0 || c.member(target) {
		return nil
	}
	return append(c.without(c.servers(Dead)), target)
}

// drainsFirst reports whether a stripe that lacks good fragments should move an intact one off a
// draining server now. Its last rebuild has failed, and so may all others until a server returns.
func (p *Planner) drainsFirst(t *task, draining int) bool {
	t.class, t.fragment = classDrain, draining
	return draining >= 0 && t.good == 0 && p.failed[t.chunk.ID].class == classCopy && p.target(t, nil) != 0
}
