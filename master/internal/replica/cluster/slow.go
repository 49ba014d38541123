package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// A disk or a link is slow if its server finds it degraded, and it also takes much longer than the
// peers of its class (docs/design/slow-servers.md).

// verdictHold is how long a verdict outlasts its evidence, so that it does not follow each pause of
// a fault that comes and goes.
const verdictHold = time.Minute

// A part is suspect for somewhat more than one interval of its probes before it gets a verdict. If
// all slow down together, its peers have then measured that too. A disk that takes hungTime gets
// its verdict at once.
const (
	diskSuspectFor = 12 * time.Second
	linkSuspectFor = 7 * time.Second
	hungTime       = 5 * time.Second
)

// part is a server's link, or its disk with a directory.
type part struct {
	link bool
	dir  string
}

func (p part) suspectFor(takes time.Duration) time.Duration {
	switch {
	case p.link:
		return linkSuspectFor
	case takes < hungTime:
		return diskSuspectFor
	}
	return 0
}

// verdict says that a part is slow.
type verdict struct {
	evidence string // the figures from when it began
	until    time.Time
}

// SlowDisk is a disk with a verdict.
type SlowDisk struct {
	Disk
	Evidence string
}

// parts iterates over the link and the working disks of a heartbeat.
func (b *Beat) parts(yield func(part, Speed) bool) {
	for i := range b.Disks {
		if d := &b.Disks[i]; !d.Failed && !yield(part{dir: d.Dir}, d.Speed) {
			return
		}
	}
	yield(part{link: true}, b.Link)
}

// peerGroup stands for the links or the disks of one class.
type peerGroup struct {
	links bool
	class string
}

// typicalTime returns the median time of a group's parts on the connected servers.
func (s *State) typicalTime(g peerGroup) time.Duration {
	var all []time.Duration
	for _, sv := range s.streams {
		for p, speed := range sv.beat.parts {
			if g == (peerGroup{p.link, sv.class}) {
				all = append(all, speed.Takes)
			}
		}
	}
	return dfs.UsualTime(all)
}

// judge begins, prolongs and ends verdicts.
func (s *State) judge(now time.Time) {
	typical := map[peerGroup]time.Duration{} // seldom needed
	var slow []*server
	for _, sv := range s.servers {
		since := sv.suspectSince
		sv.suspectSince = nil
		for p, speed := range sv.beat.parts {
			if !speed.Degraded || sv.stream == 0 {
				continue
			}
			g := peerGroup{p.link, sv.class}
			if typical[g] == 0 {
				typical[g] = max(time.Microsecond, s.typicalTime(g))
			}
			sv.suspect(p, speed.Takes, typical[g], cmp.Or(since[p], now), now)
		}
		if len(sv.verdicts) == 0 {
			continue
		}
		s.touch(sv)
		maps.DeleteFunc(sv.verdicts, func(_ part, v verdict) bool { return !now.Before(v.until) })
		if v := s.view(sv, now); v.SlowLink != "" || v.allDisksSlow() {
			slow = append(slow, sv)
		} else {
			sv.avoided = false
		}
	}
	s.avoid(slow)
}

// suspect compares a degraded part with its peers. Half the factor prolongs a verdict, because the
// peers then have more work.
func (sv *server) suspect(p part, takes, typical time.Duration, since, now time.Time) {
	v, has := sv.verdicts[p]
	if !dfs.MuchSlower(takes, typical, has) {
		return
	}
	if !has && now.Sub(since) < p.suspectFor(takes) {
		if sv.suspectSince == nil {
			sv.suspectSince = map[part]time.Time{}
		}
		sv.suspectSince[p] = since
		return
	}
	if !has {
		format := "a small write takes %s, %d times as long as on other disks"
		if p.link {
			format = "its link takes %s for a MiB, %d times as long as other links"
		}
		v.evidence = fmt.Sprintf(format, wording.Takes(takes), int64(takes/typical))
	}
	if sv.verdicts == nil {
		sv.verdicts = map[part]verdict{}
	}
	sv.verdicts[p] = verdict{v.evidence, now.Add(verdictHold)}
}

// avoid chooses which of the slow servers get no new replicas: two, or a tenth of all, but at most
// half. Those that are avoided already go first.
func (s *State) avoid(slow []*server) {
	slices.SortFunc(slow, func(a, b *server) int { return cmp.Compare(a.id, b.id) })
	left := min(max(2, len(s.streams)/10), len(s.streams)/2)
	for _, before := range []bool{true, false} {
		for _, sv := range slow {
			if sv.avoided == before {
				sv.avoided = left > 0
				left--
			}
		}
	}
	s.slowLinks = nil
	for _, sv := range slow {
		if _, ok := sv.verdicts[part{link: true}]; ok && sv.avoided {
			s.slowLinks = append(s.slowLinks, sv.id)
		}
	}
}

// Verdicts returns the directories of a server's slow disks, and all servers that are avoided for
// their links. The caller must not modify the latter.
func (s *State) Verdicts(id dfs.ServerID) (disks []string, links []dfs.ServerID) {
	if sv := s.servers[id]; sv != nil {
		for p := range sv.verdicts {
			if !p.link {
				disks = append(disks, p.dir)
			}
		}
	}
	return disks, s.slowLinks
}

func (s *Server) allDisksSlow() bool {
	return len(s.SlowDisks) > 0 && len(s.SlowDisks) == len(s.Disks)-s.FailedDisks
}

// SlowReplicas returns the chunks whose writers wait for a slow part of the server, and should
// leave it.
func (s *Server) SlowReplicas() (ids []dfs.ChunkID) {
	if s.Avoided {
		ids = append(ids, s.link.Active...)
	}
	if s.Avoided || !s.allDisksSlow() {
		for _, d := range s.SlowDisks {
			ids = append(ids, d.Active...)
		}
	}
	return ids
}
