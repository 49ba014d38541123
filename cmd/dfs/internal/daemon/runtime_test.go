package daemon

import "testing"

func TestHeapLimit(t *testing.T) {
	for _, c := range []struct{ limit, live, want int64 }{{512, 0, 512}, {512, 341, 512}, {512, 400, 600}, {512, 2000, 768}} {
		if got := heapLimit(c.limit, c.live); got != c.want {
			t.Errorf("with %d of %d in use the limit is %d, want %d", c.live, c.limit, got, c.want)
		}
	}
}
