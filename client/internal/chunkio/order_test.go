package chunkio

import (
	"fmt"
	"strings"
	"testing"

	"dfs/internal/dfs"
)

// A read ends at the cheapest replica, and asks as few as it can.
func TestDeclines(t *testing.T) {
	const rack, other, down = costRack, costOtherRack, costUnhealthy
	for _, c := range []struct {
		name    string
		costs   []int
		waiting []uint32
		want    string // the servers that are asked; the last serves the read
	}{
		{"idle", []int{rack, rack, rack}, []uint32{0, 0, 0}, "0"},
		{"the first is busy", []int{rack, rack, rack}, []uint32{1, 0, 0}, "0 1"},
		{"the last is as good as any", []int{rack, rack, rack}, []uint32{2, 3, 2}, "0 1 2"},
		{"the second is the least busy", []int{rack, rack, rack}, []uint32{3, 1, 2}, "0 1 2 1"},
		{"the own rack is somewhat busy", []int{rack, other, other}, []uint32{2, 0, 0}, "0"},
		{"the own rack is crowded", []int{rack, other, other}, []uint32{3, 0, 0}, "0 1"},
		{"all racks are crowded", []int{rack, other, other}, []uint32{5, 5, 5}, "0 1 2 0"},
		{"the others are down", []int{rack, down, down}, []uint32{9, 0, 0}, "0"},
		{"a single replica", []int{rack}, []uint32{9}, "0"},
	} {
		var list candidates
		for i, cost := range c.costs {
			list = append(list, candidate{Replica{Server: dfs.ServerID(i)}, cost, true})
		}
		var asked []string
		for range len(list) + 2 {
			limit, waiting := list.declineAt(), c.waiting[list[0].Server]
			if asked = append(asked, fmt.Sprint(uint64(list[0].Server))); limit == 0 || waiting < limit {
				break
			}
			list.declined(waiting)
		}
		if got := strings.Join(asked, " "); got != c.want {
			t.Errorf("%s: asked %s, want %s", c.name, got, c.want)
		}
	}
}
