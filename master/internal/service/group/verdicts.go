package group

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	"dfs/internal/wording"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file decides which masters are slow or cut off (docs/design/masters.md).

const (
	// A time is clearly worse than another if it is slowFactor times as long, and slowMargin
	// longer.
	slowFactor = 5
	slowMargin = 20 * time.Millisecond

	// A symptom's score rises by 1 in each round that shows it, up to maxScore. It falls by
	// goodRound in a round that does not, and by blindRound in one without a measurement.
	verdictScore = 15
	maxScore     = 30
	goodRound    = 2
	blindRound   = 0.02
)

// symptom turns noisy observations into a verdict, which lasts from verdictScore down to 0.
type symptom struct {
	score float64
	shown bool // by the last measurement
	// evidence is "" without a verdict. It does not change during one, because it labels a metric.
	evidence string
}

// observe records a round. format and args describe the measurement.
func (s *symptom) observe(measured, shown bool, format string, args ...any) {
	switch {
	case !measured:
		s.score -= blindRound
	case shown:
		s.score, s.shown = min(s.score+1, maxScore), true
	default:
		s.score, s.shown = s.score-goodRound, false
	}
	if s.score <= 0 {
		*s = symptom{}
	} else if s.score >= verdictScore && s.evidence == "" {
		s.evidence = fmt.Sprintf(format, args...)
	}
}

// acute reports whether there is a verdict, and the last measurement supports it.
func (s symptom) acute() bool { return s.evidence != "" && s.shown }

// standing is a voter's latest vitals, and the verdicts on it. It is zero for an unknown voter.
type standing struct {
	*dfsv1.MasterVitals // never modified
	heardAt             time.Time

	cutOff, slowDisk, slowLink symptom
	slowest                    symptom // its commitTime is clearly worse than those of both others
}

// impairment returns the evidence that the master is slow or cut off, or "".
func (s standing) impairment() string {
	return cmp.Or(s.cutOff.evidence, s.slowDisk.evidence, s.slowLink.evidence, s.slowest.evidence)
}

// commitTime estimates the nanoseconds that a commit waits for this master.
func (s standing) commitTime() int64 { return s.GetSyncNs() + s.GetRoundTripNs() }

// clearlyWorse compares one of this master's times with another master's. A process that is short
// of CPU is slow at everything, and a leader's load would follow the leadership. The time must
// therefore also be much longer than the master's wait for CPU time.
func (s standing) clearlyWorse(ownNs, otherNs int64) bool {
	return ownNs >= slowFactor*max(otherNs, s.GetLoopbackNs()) && ownNs-otherNs >= int64(slowMargin)
}

// standings has the voters whose vitals are known, by id.
type standings map[string]standing

func (all standings) hear(id string, v *dfsv1.MasterVitals) {
	s := all[id]
	s.MasterVitals, s.heardAt = v, time.Now()
	all[id] = s
}

// span returns the range of a figure among the masters other than id, and how many report it.
func (all standings) span(id string, figure func(standing) int64) (least, most int64, n int) {
	for other, s := range all {
		if v := figure(s); other != id && v > 0 {
			least, most, n = min(cmp.Or(least, v), v), max(most, v), n+1
		}
	}
	return least, most, n
}

// judge forgets the silent masters, and compares each of the rest with the others.
func (all standings) judge() {
	maps.DeleteFunc(all, func(_ string, s standing) bool { return time.Since(s.heardAt) > vitalsMemory })
	takes := func(ns int64) string { return wording.Takes(time.Duration(ns)) }
	_, live, _ := all.span("", standing.GetLiveServers)
	for id, s := range all {
		// A few chunkservers must not speak for all.
		_, most, _ := all.span(id, standing.GetPingedBy)
		s.cutOff.observe(true, 2*s.GetPingedBy() < most && 2*most > live,
			"%d of %d chunkservers reach it", s.GetPingedBy(), most)

		sync, trip := s.GetSyncNs(), s.GetRoundTripNs()
		best, _, syncs := all.span(id, standing.GetSyncNs)
		s.slowDisk.observe(syncs > 0 && !s.GetIdle(), s.clearlyWorse(sync, best),
			"its log syncs in %s, another master's in %s", takes(sync), takes(best))

		best, _, trips := all.span(id, standing.GetRoundTripNs)
		s.slowLink.observe(trips > 0 && trip > 0, s.clearlyWorse(trip, best),
			"its round trips to the other masters take %s, theirs %s", takes(trip), takes(best))

		// The last sync of an idle log must not count again in each round.
		_, worst, _ := all.span(id, standing.commitTime)
		slowest := syncs > 1 && trips > 1 && s.clearlyWorse(s.commitTime(), worst)
		s.slowest.observe(!slowest || !s.GetIdle() || s.clearlyWorse(trip, worst), slowest,
			"it needs %s for a commit, the other masters %s", takes(s.commitTime()), takes(worst))
		all[id] = s
	}
}
