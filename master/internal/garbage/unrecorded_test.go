package garbage

import (
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/master/internal/chunkcalls"
)

func TestUnrecordedIsBounded(t *testing.T) {
	u := newUnrecorded(5000)
	var want []chunkcalls.Item
	for i := range dfs.ChunkID(2000) {
		want = append(want, chunkcalls.Item{Chunk: 1<<40 + 300*i, Version: 7})
	}
	for range 3 { // a server that reconnects takes no more room
		u.Forget(1)
		for _, it := range want {
			u.Add(1, it)
		}
	}
	for i := range dfs.ChunkID(2000) {
		u.Add(2, chunkcalls.Item{Chunk: 1 + i, Version: 7})
	}
	waiting := u.take()
	first, second := slices.Collect(waiting[1].batches()), slices.Concat(slices.Collect(waiting[2].batches())...)
	if len(first) != 2 || !slices.Equal(slices.Concat(first...), want) || waiting[1].truncated {
		t.Errorf("the first server has %d batches, truncated: %v", len(first), waiting[1].truncated)
	}
	if len(second) != 5000-len(waiting[1].gaps) || !waiting[2].truncated {
		t.Errorf("the second server has %d replicas, truncated: %v", len(second), waiting[2].truncated)
	}
	if u.Add(2, want[1]); u.waiting[2].truncated {
		t.Error("the list is still full after it was taken")
	}
	if u.Add(2, want[0]); !u.waiting[2].truncated {
		t.Error("a replica that came out of order is forgotten")
	}
}
