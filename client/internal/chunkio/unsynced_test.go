package chunkio

import "testing"

// The start of a new activation reveals a loss, in whatever order the acknowledgements arrive.
func TestUnsyncedDetectsLoss(t *testing.T) {
	first := acked{writer: 1, request: 1, seq: 7, version: 10, activation: 100, began: 5}
	for _, c := range []struct {
		name string
		next acked
		off  int64
		want unsynced
	}{
		{"the next", acked{1, 2, 8, 10, 100, 5}, 60, unsynced{last: acked{1, 2, 8, 10, 100, 5}, from: 50}},
		{"one that was ordered before", acked{1, 2, 6, 10, 100, 5}, 40, unsynced{last: first, from: 40}},
		{"a new activation has all", acked{1, 2, 8, 10, 200, 7}, 50, unsynced{last: acked{1, 2, 8, 10, 200, 7}, from: 50}},
		{"a new activation has less", acked{1, 2, 7, 10, 200, 6}, 50, unsynced{last: acked{1, 2, 7, 10, 200, 6}, from: 50, lost: true}},
		{"late, of an older version", acked{1, 2, 5, 9, 50, 3}, 50, unsynced{last: first, from: 50}},
		{"late, of an older version, and lost", acked{1, 2, 6, 9, 50, 3}, 50, unsynced{last: first, from: 50, lost: true}},
		{"an older chunkserver does not say", acked{1, 2, 6, 11, 0, 0}, 50, unsynced{last: acked{1, 2, 6, 11, 0, 0}, from: 50}},
	} {
		var u unsynced
		u.record(first, 50)
		if u.record(c.next, c.off); u != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, u, c.want)
		}
	}
}
