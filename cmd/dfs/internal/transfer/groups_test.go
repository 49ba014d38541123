package transfer

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"dfs/client"
	"dfs/internal/bubble"
)

func TestCommitGroups(t *testing.T) {
	const files = groupsInFlight + groupFiles + 2 // one file in each commit in flight, a full group, and a group of two
	for _, c := range []struct {
		name    string
		err     error
		commits int64
	}{
		{"success", nil, groupsInFlight + 2},
		{"each file is tried alone", client.ErrQuota, 2 + files},
		{"an interrupt is final", context.Canceled, groupsInFlight + 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var commits atomic.Int64
				release := make(chan struct{})
				g := newCommitGroups(func(context.Context, *client.Batch) error {
					commits.Add(1)
					<-release
					return c.err
				})
				var wg sync.WaitGroup
				for range files {
					wg.Go(func() {
						if err := g.do(t.Context(), 1, func(*client.Batch) {}); !errors.Is(err, c.err) {
							t.Errorf("got %v, want %v", err, c.err)
						}
					})
					synctest.Wait()
				}
				close(release)
				wg.Wait()
				if commits.Load() != c.commits {
					t.Errorf("%d commits, want %d", commits.Load(), c.commits)
				}
			})
		})
	}
}
