package store

import (
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

func TestWhichWorkWaitsForTheLink(t *testing.T) {
	for name, tc := range map[string]struct {
		share          dfs.Share
		rate           int64
		clients, waits bool
	}{
		"repair beside clients": {dfs.ShareRepair, dfs.MiB, true, true},
		"repair alone":          {dfs.ShareRepair, dfs.MiB, false, false},
		"an unknown speed":      {dfs.ShareRepair, 0, true, false},
		"urgent repair":         {dfs.ShareAll, dfs.MiB, true, false},
		"work for a client":     {dfs.ShareClient, dfs.MiB, true, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			s := openStore(t, formatted(t, vfstest.NewMem()), testOptions())
			defer s.Kill()
			if s.SetLinkRate(tc.rate); tc.clients {
				s.disks[0].budget.noteClient()
			}
			began := time.Now()
			for range 2 {
				must(t, s.SpendSending(t.Context(), tc.share, dfs.MiB))
			}
			if took := time.Since(began); took > 0 != tc.waits {
				t.Errorf("%s: the work has waited %v", name, took)
			}
		})
	}
}
