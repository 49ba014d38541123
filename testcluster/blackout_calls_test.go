package testcluster

import (
	"errors"
	"testing"
	"time"

	"dfs/client"
)

// Tests of single calls just before or after a power failure.

func TestReplacementInABatchOutlastsABlackout(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		data := pattern(20_000, 1)
		s.putSynced("/f", pattern(20_000, 2))
		s.put("/new", data, 0)
		var b client.Batch
		b.Rename("/new", "/f")
		check(s.t, s.c.Commit(s.ctx, &b))
		s.blackout()
		s.wantUsable(data)
	})
}

func TestListingDoubtsALengthAfterABlackout(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		s.put("/f", pattern(20_000, 1), 0)
		s.cutPower()
		s.starts(s.ctx, s.t, 0, 1)
		list, err := s.c.ReadDir(s.ctx, "/")
		if err != nil || len(list) != 1 {
			s.t.Fatalf("the listing returns %v, %v", list, err)
		}
		if !list[0].Attr.SizeIsBound {
			s.t.Errorf("the listing shows %d bytes as exact", list[0].Size())
		}
	})
}

// A database goes on writing after the loss, and syncs only at its next checkpoint.
func TestLaterWriteHidesNoLossFromFsync(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		mount, err := s.spawn(s.ctx, 1, nil, nil)
		check(s.t, err)
		defer mount.bury()
		s.c = mount.Client
		s.putSynced("/f", pattern(20_000, 1))
		s.put("/f", pattern(20_000, 2), 0)
		s.blackout()
		time.Sleep(10 * time.Second)
		f := s.open("/f", nil, 0)
		wantEIO(s.t, "the write", errors.Join(second(f.WriteAt(pattern(100, 3), 0)), f.Close()))
		wantEIO(s.t, "fsync", s.open("/f", nil, 0).Sync(s.ctx))
	})
}
