package smallset

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// A set has the same members as a map, below and above the size at which it builds its index.
func TestAgainstMap(t *testing.T) {
	for _, values := range []int{2, maxSearched, 2 * maxSearched, 200} {
		random := rand.New(rand.NewPCG(1, uint64(values)))
		var set Set[int]
		want := map[int]bool{}
		for step := range 4000 {
			growing := step/1000%2 == 0
			if v := random.IntN(values); growing == (random.IntN(10) > 0) {
				set.Add(v)
				want[v] = true
			} else {
				set.Remove(v)
				delete(want, v)
			}
			if got := slices.Sorted(slices.Values(set.Members())); !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
				t.Fatalf("%d values, step %d: the set has %v, want %v", values, step, got, want)
			}
			if set.Len() > maxSearched && len(set.index) != set.Len() {
				t.Fatalf("%d values, step %d: %d of %d members are indexed", values, step, len(set.index), set.Len())
			}
		}
	}
}
