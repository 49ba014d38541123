package group

import (
	"math"
	"testing"
	"time"

	"dfs/internal/bubble"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestHandoverRules(t *testing.T) {
	const ms, minute = int64(time.Millisecond), int64(time.Minute)
	// scene is one round, in which a leads, and b is a little faster than c.
	type scene struct {
		a, b, c *dfsv1.MasterVitals
		round   int
	}
	type change = func(*scene)
	slow := func(s *scene) { s.a.SyncNs = 900 * ms }
	cut := func(s *scene) { s.a.PingedBy, s.a.LiveServers = 1, 1 }
	during := func(rounds, of int, fault change) change {
		return func(s *scene) {
			if s.round%of < rounds {
				fault(s)
			}
		}
	}
	for _, c := range []struct {
		name, impaired, successor string
		change                    change
	}{
		{"healthy", "", "", func(*scene) {}},
		{"a slow disk", "a", "b", slow},
		{"a slow link", "a", "b", func(s *scene) { s.a.RoundTripNs = 100 * ms }},
		{"cut off", "a", "b", cut},
		{"a slow follower", "c", "", func(s *scene) { s.c.SyncNs = 100 * ms }},
		{"a hard disk among SSDs", "", "", func(s *scene) { s.a.SyncNs = 18 * ms }},
		{"all overloaded", "", "", func(s *scene) { s.a.SyncNs, s.b.SyncNs, s.c.SyncNs = 200*ms, 50*ms, 60*ms }},
		{"short of CPU", "", "", func(s *scene) { s.a.SyncNs, s.a.RoundTripNs, s.a.LoopbackNs = 60*ms, 60*ms, 50*ms }},
		{"idle after a slow sync", "", "", func(s *scene) { slow(s); s.a.Idle = s.round > 0 }},
		{"slow half of the time", "", "", during(10, 20, slow)},
		{"slow most of the time", "a", "b", during(9, 11, slow)},
		{"recovering", "a", "", during(55, 60, slow)},
		{"recovered", "", "", during(40, 60, slow)},
		{"two slow", "ab", "", func(s *scene) { s.a.SyncNs, s.b.SyncNs = 90*ms, 80*ms }},
		{"the second too slow to vote", "ab", "", func(s *scene) { slow(s); s.b.SyncNs = 150 * ms }},
		{"the second slightly slow", "ab", "c", func(s *scene) { slow(s); s.b.SyncNs = 30 * ms }},
		{"distant followers lose each other", "", "", func(s *scene) { s.a.RoundTripNs, s.b.RoundTripNs, s.c.RoundTripNs = 50*ms, 0, 0 }},
		{"slow, and a follower is gone", "a", "", func(s *scene) {
			if slow(s); s.round > 30 {
				s.c = nil
			}
		}},
		{"cut off beside an old master", "a", "c", func(s *scene) { cut(s); s.b = nil }},
		{"two cut off", "ab", "c", func(s *scene) { cut(s); s.b.PingedBy = 0 }},
		{"the second has just been cut off", "a", "c", func(s *scene) {
			if cut(s); s.round > 55 {
				s.b.PingedBy = 0
			}
		}},
		{"the second has just returned", "ab", "c", func(s *scene) { cut(s); during(55, 60, func(s *scene) { s.b.PingedBy = 0 })(s) }},
		{"only old connections work", "a", "b", func(s *scene) { s.a.PingedBy = 0 }},
		{"no chunkservers", "", "", func(s *scene) { s.a.LiveServers, s.a.PingedBy, s.b.PingedBy, s.c.PingedBy = 0, 0, 0, 0 }},
		{"refused chunkservers", "", "", func(s *scene) { s.a.LiveServers = 0 }},
		{"one upgraded chunkserver", "", "", func(s *scene) { s.a.PingedBy, s.b.PingedBy, s.c.PingedBy = 0, 0, 1 }},
		{"slow soon after a transfer", "a", "", func(s *scene) { slow(s); s.c.SinceTransferNs = 9 * minute }},
		{"slow long after a transfer", "a", "b", func(s *scene) { slow(s); s.b.SinceTransferNs = 11 * minute }},
		{"slow and elected again", "a", "b", func(s *scene) { slow(s); s.a.SinceTransferNs = minute }},
		{"slow like its predecessor", "a", "c", func(s *scene) { slow(s); s.b.SinceHandoverNs = 60 * minute }},
		{"cut off soon after a handover", "a", "c", func(s *scene) { cut(s); s.b.SinceTransferNs, s.b.SinceHandoverNs = minute, minute }},
		{"cut off long after a handover", "a", "b", func(s *scene) { cut(s); s.b.SinceHandoverNs = 11 * minute }},
	} {
		play := func(t *testing.T) {
			well := func(sync, live int64) *dfsv1.MasterVitals {
				return &dfsv1.MasterVitals{
					SyncNs: sync, RoundTripNs: ms / 5, PingedBy: 5, LiveServers: live, SinceTransferNs: math.MaxInt64, SinceHandoverNs: math.MaxInt64,
				}
			}
			all, s, impaired := standings{}, scene{}, ""
			for round := range 60 {
				s = scene{a: well(ms, 5), b: well(ms, 0), c: well(2*ms, 0), round: round}
				c.change(&s)
				for id, v := range map[string]*dfsv1.MasterVitals{"a": s.a, "b": s.b, "c": s.c} {
					if v != nil {
						all.hear(id, v)
					}
				}
				all.judge()
				time.Sleep(surveyEvery)
			}
			for _, id := range []string{"a", "b", "c"} {
				if all[id].impairment() != "" {
					impaired += id
				}
			}
			if to := all.successor("a", []string{"b", "c"}); to != c.successor || impaired != c.impaired {
				t.Errorf("impaired %q and successor %q, want %q and %q", impaired, to, c.impaired, c.successor)
			}
		}
		t.Run(c.name, func(t *testing.T) { bubble.Test(t, play) })
	}
}
