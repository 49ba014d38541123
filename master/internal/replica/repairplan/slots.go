package repairplan

import (
	"slices"
	"time"

	"dfs/internal/dfs"
)

// This file decides how much background work a server takes part in at a time. The server itself
// decides how fast that work runs (docs/design/background-work.md).

const (
	// minSlots is the default number of slots of a server with one disk.
	minSlots = 2
	// maxSmallCopies keeps a server's copies below the number from which it refuses more.
	maxSmallCopies = 48
)

func (p *Planner) budgets(id dfs.ServerID) int {
	n, _ := p.placer.Node(id)
	return n.Budgets
}

// fits reports whether a server is within its limit with another copy of this weight.
func (p *Planner) fits(id dfs.ServerID, parts int) bool {
	parts += p.perNode[id]
	return parts <= partsPerCopy*p.limits.CopiesPerServer ||
		p.limits.PerDisk && parts <= partsPerCopy*p.budgets(id) && p.copies[id] < maxSmallCopies
}

// hasMoveSlot reports whether a server may take part in another move. More moves than disks would
// only wait for their share, while they keep the slots from repairs.
func (p *Planner) hasMoveSlot(id dfs.ServerID, parts int) bool {
	return p.budgets(id) == 0 || p.perNode[id]+parts <= partsPerCopy*max(minSlots, p.budgets(id))
}

// WithoutBudgets returns those of the servers that do not yield to clients by themselves.
func (p *Planner) WithoutBudgets(servers ...dfs.ServerID) []dfs.ServerID {
	return slices.DeleteFunc(slices.Clone(servers), func(id dfs.ServerID) bool { return p.budgets(id) > 0 })
}

// share returns the share of the disks that a task's copy gets. An operator who allows more copies
// than the target has disks wants fast repairs, or knows that a disk is an array.
func (p *Planner) share(t *task, target dfs.ServerID) dfs.Share {
	switch {
	case t.class > classDrain:
		return dfs.ShareMove
	case p.limits.CopiesPerServer > max(minSlots, p.budgets(target)):
		return dfs.ShareAll
	case t.last():
		return dfs.ShareUrgent
	}
	return dfs.ShareRepair
}

// Conversion is an encode or a decode that a storage policy wants.
type Conversion struct {
	Servers []dfs.ServerID // those that have the chunk; the targets are spread like them
	Bytes   int64          // what they send together
	Decodes bool           // it does not yield to clients, because a writer may come to wait for it
}

// MayConvert reports whether the rates allow a conversion, and each of its servers has a slot that
// no copy and no other conversion uses.
func (p *Planner) MayConvert(c Conversion, now time.Time) bool {
	p.refill(now)
	busy := func(id dfs.ServerID) bool { return !p.fits(id, partsPerCopy*(p.coding[id]+1)) }
	return (p.limits.BytesPerSecond == 0 || p.tokens > 0) && p.pace.Allows(now, p.pacedIn(c)...) && !slices.ContainsFunc(c.Servers, busy)
}

// pacedIn returns the servers of a conversion to which moveRate applies.
func (p *Planner) pacedIn(c Conversion) []dfs.ServerID {
	if c.Decodes {
		return c.Servers
	}
	return p.WithoutBudgets(c.Servers...)
}

// BeginConversion takes slots until EndConversion. Copies ignore them, so that a conversion that
// hangs cannot hold up a repair.
func (p *Planner) BeginConversion(c Conversion, now time.Time) {
	p.tokens -= float64(c.Bytes)
	p.pace.Record(now, c.Bytes/int64(len(c.Servers)), p.pacedIn(c)...)
	for _, id := range c.Servers {
		p.coding[id]++
	}
}

// EndConversion frees the slots of a conversion.
func (p *Planner) EndConversion(c Conversion) {
	for _, id := range c.Servers {
		if p.coding[id]--; p.coding[id] == 0 {
			delete(p.coding, id)
		}
	}
}
