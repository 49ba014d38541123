package fusefs

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfs"
)

// frozenLeader is a backend whose leader answers no statfs.
type frozenLeader struct{ Backend }

func (frozenLeader) Away() bool { return true }

func (frozenLeader) StatFSAt(ctx context.Context, _ client.Caller, _ dfs.InodeID) (Totals, client.Quota, error) {
	<-ctx.Done()
	return Totals{}, client.Quota{}, ctx.Err()
}

// A directory with a quota showed the whole cluster's space while the leader was slow.
func TestStatfsBelowTheRootWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLossRig(t).Server
		s.backend, s.fd = frozenLeader{}, -1
		s.lastKnown.setPlaceholders(false)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.statfs(ctx, &fuse.StatfsRequest{Header: fuse.Header{Node: lossDir}}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("statfs has not waited for the leader: %v", err)
		}
	})
}
