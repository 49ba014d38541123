package coder

import (
	"cmp"
	"strconv"
	"testing"

	"dfs/internal/dfs"
	"dfs/master/chunks"
)

// surveyOf returns a survey of racks with the given numbers of servers.
func surveyOf(goal Goal, servers ...int) Survey {
	s := Survey{goal: goal, racks: map[string]int{}}
	for i, n := range servers {
		s.racks[strconv.Itoa(i)] = n
	}
	return s
}

func TestCheck(t *testing.T) {
	for _, c := range []struct {
		name   string
		r      chunks.Record
		length int64
		least  int64
		goal   Goal
		want   Obstacle
	}{
		{name: "large", length: dfs.MiB},
		{name: "small", length: dfs.MiB - 1, want: Small},
		{name: "a lower minimum", least: 1 << 18, length: 1 << 18},
		{name: "mostly overhead", least: 1, length: 1 << 14, want: NoSaving},
		{name: "saves a fifth", r: chunks.Record{Replication: 2}, least: 1, length: 60 * fragmentOverhead},
		{name: "saves a little less", r: chunks.Record{Replication: 2}, least: 1, length: 59 * fragmentOverhead, want: NoSaving},
		{name: "one replica", r: chunks.Record{Replication: 1}, want: NoSaving},
		{name: "two replicas", r: chunks.Record{Replication: 2}},
		{name: "holes", r: chunks.Record{Holes: 1}, want: Sparse},
		{name: "written after a snapshot", r: chunks.Record{Pins: []dfs.Index{5}, Counted: chunks.Mutation{Version: 6}}, want: Layered},
		{name: "written at the first pin", r: chunks.Record{Pins: []dfs.Index{5, 9}, Counted: chunks.Mutation{Version: 5}}, want: Layered},
		{name: "written before a snapshot", r: chunks.Record{Pins: []dfs.Index{5}, Counted: chunks.Mutation{Version: 4}}},
		{name: "four replicas", r: chunks.Record{Replication: 4}, want: SurvivesFewer},
		{name: "a snapshot with four", r: chunks.Record{Pins: []dfs.Index{5}, PinReplication: []uint32{4}}, want: SurvivesFewer},
		{name: "four replicas, by consent", r: chunks.Record{Replication: 4}, goal: Goal{LessRedundancy: true}},
	} {
		c.r.Replication, c.r.ChunkSizeLog2, c.goal.Code = cmp.Or(c.r.Replication, 3), cmp.Or(c.r.ChunkSizeLog2, 26), dfs.Code{Data: 4, Parity: 2}
		s := surveyOf(c.goal, 7)
		s.minBytes = c.least
		if got := s.Check(&c.r, cmp.Or(c.length, 64*dfs.MiB)); got != c.want {
			t.Errorf("%s: got the obstacle %q, want %q", c.name, got, c.want)
		}
	}
}

func TestPerRack(t *testing.T) {
	for _, c := range []struct {
		racks          []int
		replicas       int
		lessRedundancy bool
		want           int
		obstacle       Obstacle
	}{
		{racks: []int{7}, replicas: 3},
		{racks: []int{1, 1, 1, 1, 1, 1}, replicas: 3, want: 1},
		{racks: []int{2, 2, 2}, replicas: 2, want: 2},
		{racks: []int{2, 2, 2}, replicas: 3, obstacle: SpansFewerRacks},
		{racks: []int{2, 2, 2}, replicas: 3, lessRedundancy: true, want: 2},
		{racks: []int{5, 5}, replicas: 3, obstacle: SpansFewerRacks},
		{racks: []int{5, 5}, replicas: 3, lessRedundancy: true, want: 3},
		{racks: []int{2, 2}, replicas: 3, lessRedundancy: true, obstacle: FewServers},
	} {
		s := surveyOf(Goal{Code: dfs.Code{Data: 4, Parity: 2}, LessRedundancy: c.lessRedundancy}, c.racks...)
		if got, o := s.perRack(c.replicas); got != c.want || o != c.obstacle {
			t.Errorf("%+v: got %d and the obstacle %q", c, got, o)
		}
	}
}
