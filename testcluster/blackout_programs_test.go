package testcluster

import (
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfserr"
)

// Tests of what programs such as databases need after a power failure, besides their bytes.

// SQLite failed with "database is locked" after a power failure, until the session of the machine's
// earlier mount had expired.
func TestLocksAfterABlackout(t *testing.T) {
	lock := client.LockSpec{Kind: client.ByteRange, Mode: client.ExclusiveLock, Last: 99}
	for name, try := range map[string]func(*blackoutSite, *client.File) error{
		"F_SETLK": func(s *blackoutSite, f *client.File) error { return second(f.SetLock(s.ctx, lock, false)) },
		"F_GETLK": func(s *blackoutSite, f *client.File) error {
			conflict, err := f.TestLock(s.ctx, lock)
			if conflict != nil {
				return dfserr.ErrWouldBlock
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBlackoutSite(t, func(s *blackoutSite) {
				holder, err := s.spawn(s.ctx, 1, nil, nil)
				check(s.t, err)
				defer holder.bury()
				s.put("/dead", nil, 0)
				check(s.t, second(reopened(s.ctx, s.t, holder.Client, "/dead").SetLock(s.ctx, lock, false)))
				check(s.t, second(s.open("/alive", nil, 0).SetLock(s.ctx, lock, false)))
				close(holder.dead)
				s.blackout()

				s.c = s.dial(s.ctx, s.t)
				begin := time.Now()
				wantErr(s.t, "the lock of a client that has kept its power", try(s, s.open("/alive", nil, 0)), dfserr.ErrWouldBlock)
				if took := time.Since(begin); took > 10*time.Second {
					s.t.Errorf("that refusal took %v", took)
				}
				check(s.t, try(s, s.open("/dead", nil, 0)))
			})
		})
	}
}

// Any program can flush a mount, so that must not take the error from a database's fsync.
func TestFlushLeavesALossToFsync(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		mount, err := s.spawn(s.ctx, 1, nil, nil)
		check(s.t, err)
		defer mount.bury()
		s.c = mount.Client
		s.putSynced("/f", pattern(20_000, 1))
		s.put("/f", pattern(20_000, 2), 0)
		s.blackout()
		wantEIO(s.t, "the flush", s.c.Inodes().SyncFS(s.ctx))
		check(s.t, s.c.Inodes().SyncFS(s.ctx))
		wantEIO(s.t, "fsync", s.open("/f", nil, 0).Sync(s.ctx))
		check(s.t, s.open("/f", nil, 0).Sync(s.ctx))
	})
}
