package client_test

import (
	"context"
	"io"
	"testing"
	"time"

	"dfs/client"
	"dfs/client/internal/fake"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// A wide window stays within the budget, and returns its share when the reader pauses or closes.
func TestReadaheadBudget(t *testing.T) {
	suite.Long(t)
	run(t, func(t *testing.T, b *fake.Cluster, c *client.Client) {
		const size, left = 32 * dfs.MiB, 3 * dfs.MiB
		check(t, c.WriteFile(t.Context(), "/f", make([]byte, 2*size), 0o644))
		for _, s := range b.Servers {
			s.OnRead = func(context.Context, *dfsv1.ReadRequest) error { time.Sleep(20 * time.Millisecond); return nil }
		}
		others := c.AheadMemory(client.AheadBudget - left)
		for _, pauses := range []bool{true, false} {
			f := must[*client.File](t)(c.Open(t.Context(), "/f"))
			p, most := make([]byte, dfs.MiB), int64(0)
			for range size / dfs.MiB {
				must[int](t)(io.ReadFull(f, p))
				most = max(most, c.AheadMemory(0)-others)
			}
			if most == 0 || most > left {
				t.Errorf("the reader took %d bytes of the %d that were left", most, left)
			}
			if pauses {
				time.Sleep(3 * time.Second)
				defer f.Close()
			} else {
				check(t, f.Close())
			}
			if kept := c.AheadMemory(0) - others; kept != 0 {
				t.Errorf("pauses=%v: the reader keeps %d bytes of the budget", pauses, kept)
			}
		}
	})
}
