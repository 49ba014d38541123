package snapdiff

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestSorter(t *testing.T) {
	for _, n := range []int{0, 10, 10 * minRunBytes / 100} {
		var s sorter
		var got, want []string
		random := rand.New(rand.NewPCG(1, 2))
		for range n {
			record := strings.Repeat(fmt.Sprint(random.IntN(1000)), random.IntN(70)) // some are empty, and some repeat
			s.add([]byte(record))
			want = append(want, record)
		}
		for record := range s.drain() {
			got = append(got, string(record))
		}
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Errorf("%d records came back as %d, or in another order", n, len(got))
		}
	}
}
