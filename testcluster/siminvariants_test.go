package testcluster

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"

	"dfs/chunkserver"
	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
)

// invariants checks a cluster while it runs, before repair can hide a fault. It sees each command
// when the first master applies it, and each operation on the chunkservers' disks (watchedServer).
// It makes no calls and takes no virtual time. The rules are those of write-path.md and
// erasure-coding.md in docs/design.
//
// A fault may destroy a log just before the commit that lists it, and the leader cannot know that.
// A test must therefore announce each fault that destroys data (losesData).
type invariants struct {
	mu       sync.Mutex // guards all fields, and those of the servers
	t        *testing.T
	servers  map[int]*watchedServer // by the chunkserver's number
	index    dfs.Index              // of the last command
	restored bool                   // the next command is the first of a restored master
	single   map[dfs.ChunkID]bool   // the chunks whose replication factor has been 1
	checked  map[string]int         // the checked commits, by kind
}

// defaultMinReplicas is the setting min_replicas, which the watched clusters do not change.
const defaultMinReplicas = 2

// watchInvariants adds the checks to a configuration that is otherwise complete.
func watchInvariants(t *testing.T, cfg *Config) *invariants {
	v := &invariants{t: t, servers: map[int]*watchedServer{}, single: map[dfs.ChunkID]bool{}, checked: map[string]int{}}
	configure := cfg.Chunkserver
	cfg.observer = v.commit
	cfg.Chunkserver = func(i int, c *chunkserver.Config) {
		if configure != nil {
			configure(i, c)
		}
		v.watchServer(i, c)
	}
	return v
}

// reportTo makes violations fail the test inside the bubble, so that its scenario ends early. That
// test also fails if the checks have seen nothing.
func (v *invariants) reportTo(t *testing.T) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.t = t
	t.Cleanup(func() { // the cluster has been closed
		if t.Logf("commits that were compared with the disks: %v", v.checked); len(v.checked) == 0 {
			t.Error("no invariant was checked")
		}
	})
}

// losesData announces that a chunkserver may lose any log that it has now.
func (v *invariants) losesData(i int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.servers[i].forgetLogs(v.index)
}

// restoresMaster announces that the records go back to those of a backup. No master may be running.
func (v *invariants) restoresMaster() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.restored = true
	for _, s := range v.servers {
		s.forgetLogs(v.index)
	}
}

func (v *invariants) violated(id dfs.ChunkID, format string, args ...any) {
	v.t.Errorf("invariant violated at index %d for %s: %s", v.index, id, fmt.Sprintf(format, args...))
}

// commit is the fsm.Observer of all masters.
func (v *invariants) commit(index dfs.Index, changes []fsm.ChunkChange) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.restored { // its indexes do not continue the earlier ones
		for _, s := range v.servers {
			s.forgetLogs(index)
		}
	} else if index <= v.index {
		return
	}
	v.index, v.restored = index, false
	for _, c := range changes {
		for _, s := range v.servers {
			s.trackFormer(c)
			if c.After == nil || !slices.Contains(c.After.Replicas, s.id()) {
				delete(s.needed, c.ID)
			}
		}
		if c.After == nil {
			continue
		}
		if what := wrongRecord(index, cmp.Or(c.Before, &chunks.Record{}), c.After); what != "" {
			v.violated(c.ID, "%s\nbefore: %+v\nafter: %+v", what, c.Before, c.After)
		} else if c.Before != nil {
			v.checkDisks(c)
		}
	}
	v.checkRebuildInPlace(changes)
}

// wrongRecord names a rule that a changed record breaks, or returns "".
func wrongRecord(index dfs.Index, before, after *chunks.Record) string {
	members := after.Members()
	switch {
	case after.Version < before.Version || after.Version != before.Version && after.Version != dfs.Version(index):
		return "the new version is not the index of its command"
	case after.Version == before.Version && (!slices.Equal(members, before.Members()) || after.Replicated() != before.Replicated()):
		return "the configuration has changed without a new version"
	case len(slices.Compact(slices.Sorted(slices.Values(members)))) < len(members):
		return "a server is listed twice"
	case (after.Coded == nil) == (len(after.Replicas) == 0):
		return "the chunk must have either replicas or a stripe"
	case before.Born && !after.Born && after.Counted.Version != dfs.Version(index): // A revert restarts a chunk without logs.
		return "the chunk is no longer born"
	case slices.Contains(after.Joining, members[0]):
		return "the primary is joining"
	case len(before.Replicas) > 0 && after.Replicated() && len(notIn(notIn(members, before.Replicas), after.Joining)) > 0:
		return "a new replica is not joining"
	case after.Version != before.Version && after.Encoding != 0 && after.Encoding == before.Encoding:
		return "a new version has not abandoned the encode"
	}
	return ""
}

// notIn returns the servers that others does not have.
func notIn(servers, others []dfs.ServerID) []dfs.ServerID {
	return slices.DeleteFunc(slices.Clone(servers), func(s dfs.ServerID) bool { return slices.Contains(others, s) })
}

// checkDisks compares a changed record with the disks of its servers.
func (v *invariants) checkDisks(c fsm.ChunkChange) {
	before, after := c.Before, c.After
	if before.Replication == 1 {
		v.single[c.ID] = true
	}
	added := notIn(after.Replicas, before.Replicas)
	switch {
	case c.ID.IsStripe() && after.Born && !before.Born:
		v.checkRacks(c)
		v.checkBuilt("encode", c, after.Replicas)
	case c.ID.IsStripe():
		v.checkBuilt("rebuild", c, added)
	case !after.Replicated() || !after.Born:
	case before.Coded != nil:
		v.checkDecode(c)
	case len(added) > 0:
		// The copy may have begun under any version, and a late deletion of an earlier stray may
		// still hit it. That is harmless while the replica is joining.
		for _, s := range v.unharmed("copy", added, dfs.Version(after.Birth)) {
			if !s.log(c.ID).removed && s.lacks(c.ID, nil) {
				v.violated(c.ID, "the copy is not on the disks of server %s", s.id())
			}
		}
	case before.NeedsActivation && !after.NeedsActivation:
		for _, s := range v.unharmed("activation", after.Replicas, after.Version) {
			v.require("activation", c.ID, s)
		}
	case !before.Born && after.Version == dfs.Version(after.Birth):
		// The leader may have learned of only one replica.
		for _, s := range v.unharmed("birth", after.Replicas, after.Version) {
			s.needed[c.ID] = !s.lacks(c.ID, nil)
		}
	}
}

// unharmed counts a check, and returns the listed servers that have lost no data since the commit
// of a version.
func (v *invariants) unharmed(kind string, ids []dfs.ServerID, since dfs.Version) (list []*watchedServer) {
	for i := range len(v.servers) {
		if s := v.servers[i]; slices.Contains(ids, s.id()) && s.lostAt < dfs.Index(since) {
			list = append(list, s)
		}
	}
	if len(list) > 0 {
		v.checked[kind]++
	}
	return list
}

// require reports whether a server has a log. It must then keep it while the record lists it.
func (v *invariants) require(kind string, id dfs.ChunkID, s *watchedServer) bool {
	if s.needed[id] = !s.lacks(id, nil); !s.needed[id] {
		v.violated(id, "the %s lists server %s, which has no such log", kind, s.id())
	}
	return s.needed[id]
}

// checkBuilt expects that the targets of a conversion have made their logs durable since its first
// commit, which has created the previous version.
func (v *invariants) checkBuilt(kind string, c fsm.ChunkChange, targets []dfs.ServerID) {
	for _, s := range v.unharmed(kind, targets, c.Before.Version) {
		if v.require(kind, c.ID, s) && !s.durableSince(c.ID, c.Before.Version) {
			v.violated(c.ID, "the %s lists server %s, which has not synced its log", kind, s.id())
		}
	}
}

// checkRebuildInPlace checks the second commit of a rebuild that keeps the fragment's server. Only
// that commit renews both a chunk and its stripe, and it does not show which server has worked.
func (v *invariants) checkRebuildInPlace(changes []fsm.ChunkChange) {
	if len(changes) != 2 {
		return
	}
	c := changes[1]
	if !c.ID.IsStripe() || c.Before == nil || c.After == nil || !c.Before.Born ||
		c.After.Version == c.Before.Version || !slices.Equal(c.After.Replicas, c.Before.Replicas) {
		return
	}
	servers := v.unharmed("rebuild in place", c.After.Replicas, c.Before.Version)
	built := false
	for _, s := range servers {
		if s.durableSince(c.ID, c.Before.Version) && !s.lacks(c.ID, nil) {
			built, s.needed[c.ID] = true, true
		}
	}
	if !built && len(servers) == len(c.After.Replicas) {
		v.violated(c.ID, "the target of the rebuild has not synced its log")
	}
}

// checkDecode expects as many replicas as a write needs. The same command also rescues a lost
// stripe with one former replica. The server has then just verified that log, whereas it reads a
// decoded log back before it installs it.
func (v *invariants) checkDecode(c fsm.ChunkChange) {
	replicas := c.After.Replicas
	decoded := func(s *watchedServer) bool { return s.log(c.ID).unread }
	if len(replicas) == 1 && !slices.ContainsFunc(v.unharmed("single replica", replicas, c.Before.Version), decoded) {
		return
	}
	// The file's replication factor may have been raised during the decode.
	if need := min(defaultMinReplicas, int(c.After.Replication)); len(replicas) < need && !v.single[c.ID] {
		v.violated(c.ID, "the decode commits with %d of the %d replicas that a write needs", len(replicas), need)
	}
	v.checkBuilt("decode", c, replicas)
}

// checkRacks checks a new stripe. A rebuild may exceed the limit if no other server has room.
func (v *invariants) checkRacks(c fsm.ChunkChange) {
	limit, fragments := c.After.Fragments.PerRack, map[string]int{}
	for _, s := range v.servers {
		if slices.Contains(c.After.Replicas, s.id()) {
			fragments[s.rack]++
		}
	}
	for rack, n := range fragments {
		if limit > 0 && n > limit {
			v.violated(c.ID, "%s has %d fragments, but the stripe allows %d", rack, n, limit)
		}
	}
}
