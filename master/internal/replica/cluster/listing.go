package cluster

import (
	"time"

	"dfs/internal/dfs"
)

// listingGrace is how long a server that lists its disks may go without progress.
const listingGrace = 30 * time.Second

// Listing records that a known server has made progress in listing its disks. It is then not Dead
// for a while, even if it was, because a reboot alone often outlasts DeadAfter. Listing grants no
// lease, and reports whether a postponement has begun.
func (s *State) Listing(id dfs.ServerID, now time.Time) (began bool) {
	sv := s.servers[id]
	if sv == nil || s.liveness(sv, now) == Live { // the call is late, or from a clone
		return false
	}
	if sv.listingSince.IsZero() {
		sv.listingSince = now
	}
	left := dfs.MaxListing - now.Sub(sv.listingSince)
	if left <= 0 {
		return false
	}
	began = !now.Before(sv.listingUntil)
	sv.listingUntil, sv.dead = now.Add(min(left, listingGrace)), false
	s.touch(sv)
	return began
}

// deadAt returns when a server will be Dead if nothing more is heard from it.
func (s *State) deadAt(sv *server) time.Time {
	return latest(sv.heardAt.Add(s.cfg.DeadAfter), sv.listingUntil)
}
