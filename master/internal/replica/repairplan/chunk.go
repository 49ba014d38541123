package repairplan

import (
	"fmt"
	"slices"
	"strings"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/placement"
)

// Health is the planner's view of one replica in a configuration.
type Health uint8

const (
	// Good replicas are valid and on a live server.
	Good Health = iota
	// Draining replicas are good but on a server that is being drained. They can be the source of a
	// copy, but do not count towards the wanted number.
	Draining
	// Away replicas are on a server that does not answer, or may lack writes until an activation
	// has compared them. They count until the server is dead.
	Away
	// Dead replicas are missing, or on a server that is dead.
	Dead
	// Corrupt replicas are known to be bad, on a live server.
	Corrupt
	// Failed replicas are on a failed disk of a live server. They count as missing, and are the
	// source of a copy only if no good replica can be.
	Failed
)

// String returns the word used in findings and scripts.
func (h Health) String() string {
	if int(h) < len(healthNames) {
		return healthNames[h]
	}
	return "unknown"
}

// healthNames holds the results of String.
var healthNames = [...]string{Good: "good", Draining: "draining", Away: "away", Dead: "dead", Corrupt: "corrupt", Failed: "failed"}

// Replica is one member of a chunk's configuration.
type Replica struct {
	Server dfs.ServerID
	Health Health
}

// Stray is a replica reported by a live server that is not in the chunk's configuration, most often
// because the server was away when the configuration changed.
type Stray struct {
	Server  dfs.ServerID
	Version dfs.Version
	Bad     bool // it is known to be corrupt, or rebalancing has just moved it off this server
}

// Chunk is the caller's description of one chunk.
type Chunk struct {
	ID      dfs.ChunkID
	Version dfs.Version
	Want    int       // wanted replicas; less than 1 counts as 1
	Size    int64     // estimated bytes to copy per replica
	Members []Replica // the configuration, primary first
	// Target is the server that rebalancing has chosen to replace a draining replica. With 0,
	// placement chooses.
	Target dfs.ServerID
	// Strays must have been reported before the record was read. Otherwise their absence from the
	// configuration proves nothing.
	Strays []Stray
	// Leaving are the corrupt members whose servers are being drained.
	Leaving []dfs.ServerID
	// Slow are the members and strays for whose slow disk or link writers have lately waited.
	Slow []dfs.ServerID

	// Data is the number of data fragments if this is a stripe, and otherwise 0. Members are then
	// the servers of its fragments, in order, and Want is their number.
	Data int
	// PerMachine and PerRack are the chunk's placement.Spread. Only a stripe has PerRack.
	PerMachine, PerRack int

	// Class is the class of servers on which the chunk belongs.
	Class string
	// Unsteady means that the chunk must not be relocated now, because its replicas may not exist
	// yet, or it is being converted.
	Unsteady bool
	// AwaitsReport means that a member is away only until its server has sent its chunk report. It
	// may be the target of a move, which would begin again if the member were dropped as surplus.
	AwaitsReport bool
}

// Problem is a reason why the planner cannot currently repair a chunk.
type Problem uint8

const (
	// Missing means that no replica is good, and waiting will not bring one back.
	Missing Problem = iota + 1
	// Waiting means that no replica is good, but at least one is only away.
	Waiting
	// NewerReplica means that a stray has a higher version than the record. It is kept for an
	// operator to examine.
	NewerReplica
	// NoTarget means that no server can take another replica.
	NoTarget
)

// String returns the word used in reports.
func (p Problem) String() string {
	switch p {
	case Missing:
		return "missing"
	case Waiting:
		return "waiting"
	case NewerReplica:
		return "newer replica"
	case NoTarget:
		return "no target"
	}
	return "unknown"
}

// Finding is a problem of a chunk that no command solves.
type Finding struct {
	Chunk   dfs.ChunkID
	Problem Problem
	Detail  string // human-readable
}

// String returns the finding in one line.
func (f Finding) String() string {
	return fmt.Sprintf("chunk %s: %s: %s", f.Chunk, f.Problem, f.Detail)
}

// Assessment is what Observe concluded about one chunk.
type Assessment struct {
	Good  int // valid replicas on live servers, draining ones included; for a stripe, the fewest losses that make it unreadable
	Under bool
	Over  bool
	// Missing means that no replica is good or away, and Corrupt that at least one is corrupt.
	Missing, Corrupt bool
	// OneRack means that there are enough replicas but all in one rack, although other racks exist.
	// For a stripe it means that a rack has too many fragments.
	OneRack bool
	// SharedMachine means that a machine has too many replicas or fragments.
	SharedMachine bool
	Findings      []Finding
}

// Totals sums up assessments. The zero value is ready for use.
type Totals struct {
	Chunks, Under, Over, Missing, Corrupt, OneRack, SharedMachine int64
}

// Add counts one assessment.
func (t *Totals) Add(a Assessment) {
	t.Chunks++
	t.SharedMachine += int64(btoi(a.SharedMachine))
	for _, c := range []struct {
		is bool
		n  *int64
	}{{a.Under, &t.Under}, {a.Over, &t.Over}, {a.Missing, &t.Missing}, {a.Corrupt, &t.Corrupt}, {a.OneRack, &t.OneRack}} {
		if c.is {
			*c.n++
		}
	}
}

// Kind is what a command does.
type Kind uint8

const (
	// Copy creates a replica on Target from the one on Source. When it is complete, the caller
	// commits the configuration that Joined returns. For a stripe, Target rebuilds a fragment and
	// replaces its server, and Source only says whose limit that counts against.
	Copy Kind = iota + 1
	// Reconfigure commits Replicas, which is either a subset of the current members, or all of them
	// plus strays.
	Reconfigure
	// Delete removes the replica on Target, which is outside the configuration, unless it has a
	// version above Version.
	Delete
)

// Command is one repair step. Fields that its Kind does not use are zero.
type Command struct {
	Kind     Kind
	Chunk    dfs.ChunkID
	Version  dfs.Version // the record's version; for Delete, the replica's
	Source   dfs.ServerID
	Target   dfs.ServerID
	Size     int64     // bytes to copy
	Fragment int       // for a stripe: the index of the fragment
	Share    dfs.Share // of the disks that a Copy uses
	// Replicas is the new configuration, primary first.
	Replicas []dfs.ServerID
	Reason   string // human-readable
	// Salvage means that no member is good. A Copy is then from a corrupt one, and the caller
	// commits the configuration that Salvaged returns.
	Salvage bool
}

// String returns the command in one line.
func (c Command) String() string {
	switch c.Kind {
	case Copy:
		return fmt.Sprintf("copy %s v%d from %s to %s: %s", c.Chunk, c.Version, c.Source, c.Target, c.Reason)
	case Reconfigure:
		var ids []string
		for _, r := range c.Replicas {
			ids = append(ids, r.String())
		}
		return fmt.Sprintf("reconfigure %s v%d to [%s]: %s", c.Chunk, c.Version, strings.Join(ids, " "), c.Reason)
	case Delete:
		return fmt.Sprintf("delete %s up to v%d on %s: %s", c.Chunk, c.Version, c.Target, c.Reason)
	}
	return "unknown command"
}

// spaceNeeded returns the free bytes that a server needs for a replica. It has a minimum because
// chunks grow.
func (c *Chunk) spaceNeeded() int64 { return max(c.Size, dfs.MinChunkSize) }

// mayGoTo reports whether a server can take a replica and can reach the members.
func (c *Chunk) mayGoTo(n *placement.Node) bool {
	return n.Open() && n.Fits(c.spaceNeeded()) && !slices.ContainsFunc(n.Unreachable, c.member)
}

// servers returns the members whose health is one of those given, in order.
func (c *Chunk) servers(of ...Health) []dfs.ServerID {
	var ids []dfs.ServerID
	for _, m := range c.Members {
		if slices.Contains(of, m.Health) {
			ids = append(ids, m.Server)
		}
	}
	return ids
}

// all returns every member.
func (c *Chunk) all() []dfs.ServerID { return c.servers(Good, Draining, Away, Dead, Corrupt, Failed) }

// member reports whether the server is in the configuration.
func (c *Chunk) member(id dfs.ServerID) bool {
	return slices.ContainsFunc(c.Members, func(m Replica) bool { return m.Server == id })
}

// Joined returns the configuration to commit once a copy on target is complete: the current
// members, a good one first, and then target. It omits dead and corrupt members, because a target
// can join only if every member takes part. It also omits members on failed disks, unless no member
// is good. It returns nil if no member can have been the source, or if target is already a member.
func Joined(c Chunk, target dfs.ServerID) []dfs.ServerID {
	if len(c.servers(Good, Draining, Failed)) == 0 || c.member(target) {
		return nil
	}
	drop := c.servers(Dead, Corrupt)
	if len(c.servers(Good, Draining)) > 0 {
		drop = append(drop, c.servers(Failed)...)
	}
	return append(c.without(drop), target)
}
