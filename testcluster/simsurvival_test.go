package testcluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
)

// This file has the invariant that no deletion of a former replica or fragment makes a live chunk
// survive less than it must. It does not use the leader's own function for that.

// lateDeletion is how long after the leader's decision a deletion may reach the disk. The
// simulation delays the order by up to 3 s, and a cut link holds it for up to 14 s.
const lateDeletion = 18 * time.Second

// formerCopy is a log that its chunk's record has listed, and lists no longer.
type formerCopy struct {
	fragment int
	records  []datedRecord // since it has left
}

type datedRecord struct {
	*chunks.Record
	at time.Time
}

// trackFormer follows a change of a record, before s.needed does.
func (s *watchedServer) trackFormer(c fsm.ChunkChange) {
	if c.After == nil || c.After.Coded != nil || slices.Contains(c.After.Replicas, s.id()) {
		delete(s.former, c.ID)
		return
	}
	if s.needed[c.ID] && c.Before != nil {
		s.former[c.ID] = &formerCopy{fragment: slices.Index(c.Before.Replicas, s.id())}
	}
	if f := s.former[c.ID]; f != nil {
		f.records = append(f.records, datedRecord{c.After, time.Now()})
	}
}

// checkSurvival expects that one of the recent records lets a chunk do without a former copy.
func (v *invariants) checkSurvival(s *watchedServer, id dfs.ChunkID) {
	v.checked["deletion"]++
	var loss string
	for _, r := range slices.Backward(s.former[id].records) {
		if loss = v.savesFrom(s, id, r.Record); loss == "" {
			return
		}
		if time.Since(r.at) > lateDeletion {
			break
		}
	}
	var history strings.Builder
	for _, r := range s.former[id].records {
		fmt.Fprintf(&history, "\n%v ago: version %d on %v, factor %d", time.Since(r.at), r.Version, r.Replicas, r.Replication)
	}
	v.violated(id, "server %s deletes a copy that the chunk needs to survive the loss of %s%s", s.id(), loss, &history)
}

// savesFrom names a failure that a chunk must survive, and survives only with the former copy on a
// server, or returns "".
func (v *invariants) savesFrom(s *watchedServer, id dfs.ChunkID, r *chunks.Record) string {
	switch {
	case id.IsStripe():
	case r.Inode != 0 && len(r.Replicas) < int(r.Replication):
		return "its listed servers"
	case r.Copies() == 1:
		return ""
	}
	for _, domain := range []func(*watchedServer) string{
		func(s *watchedServer) string { return "the machine " + s.machine },
		func(s *watchedServer) string { return "the rack " + s.rack },
	} {
		for i := range len(v.servers) {
			lost := domain(v.servers[i])
			if v.readable(id, r, func(o *watchedServer) bool { return domain(o) != lost }) &&
				!v.readable(id, r, func(o *watchedServer) bool { return domain(o) != lost && o != s }) {
				return lost
			}
		}
	}
	return ""
}

// readable reports whether some servers have enough listed and former copies of a chunk.
func (v *invariants) readable(id dfs.ChunkID, r *chunks.Record, left func(*watchedServer) bool) bool {
	have := map[int]bool{}
	for _, s := range v.servers {
		if i := slices.Index(r.Replicas, s.id()); i >= 0 && left(s) {
			have[i] = true
		} else if f := s.former[id]; f != nil && left(s) {
			have[f.fragment] = true
		}
	}
	return len(have) >= r.Needed()
}
