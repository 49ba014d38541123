package testcluster

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"
)

// Tests of machines that reboot after a clean stop of their chunkservers.

// shutDown stops chunkservers cleanly. Their machines then get new boot ids, and lose whatever the
// servers have not synced.
func (s *blackoutSite) shutDown(servers ...int) {
	for _, i := range servers {
		check(s.t, s.servers[i].Close())
		s.kills(s.ctx, s.t, i)
		s.disks[i] = s.disks[i].CrashKeepNothing()
	}
}

// A clean reboot used to count as a power failure, which excuses a loss in a marked chunk.
func TestLossAfterCleanRebootStaysAnError(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		data := pattern(20_000, 1)
		s.put("/f", data, 0)
		s.put("/kept", data, 0)
		_, name := s.logOf("/f", 0)
		check(s.t, s.KillMaster(s.ctx)) // the marks stay
		s.shutDown(0, 1, 2)
		for _, d := range s.disks {
			log, err := d.OpenFile(name, os.O_RDWR, 0)
			check(s.t, err)
			check(s.t, errors.Join(log.Truncate(64), log.Close()))
		}
		check(s.t, s.StartMaster(s.ctx))
		s.starts(s.ctx, s.t, 0, 1, 2)
		time.Sleep(15 * time.Second)
		c := s.dial(s.ctx, s.t)
		wantContent(s.ctx, s.t, c, "/kept", data)
		wantLost(s.ctx, s.t, c, "/f")
		if found := broken(s.ctx, s.t, c); len(found) != 1 {
			s.t.Errorf("fsck says %+v", found)
		}
	})
}

func TestCleanRebootHidesNoBlackout(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		s.shutDown(0, 1, 2)
		s.starts(s.ctx, s.t, 0, 1, 2)
		s.put("/f", pattern(20_000, 1), 0)
		s.cutPower()
		check(s.t, s.KillMaster(s.ctx))
		for i := range s.disks {
			check(s.t, second(s.launchChunkserver(s.ctx, i)))
		}
		time.Sleep(time.Second)
		s.shutDown(0, 1, 2)
		check(s.t, s.StartMaster(s.ctx))
		s.starts(s.ctx, s.t, 0, 1, 2)
		s.wantUsable(nil)
	})
}

// Reads drop the replicas of a server that is away, but these rejoin without a copy.
func TestRollingRebootUnderAReaderCopiesNothing(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		const files = 10
		data := pattern(20_000, 1)
		for i := range files {
			s.putSynced(fmt.Sprint("/f", i), data)
		}
		for server := range s.disks {
			s.shutDown(server)
			c, began := s.dial(s.ctx, s.t), time.Now()
			for i := range files {
				wantContent(s.ctx, s.t, c, fmt.Sprint("/f", i), data)
			}
			if took := time.Since(began); took > 5*time.Second {
				s.t.Errorf("the reads without server %d took %v", server, took)
			}
			time.Sleep(40 * time.Second)
			s.starts(s.ctx, s.t, server)
			r := awaitIdle(s.t, c, time.Minute)
			if copied := s.ChunkserverFigures(server).Copied; r.UnderReplicated > 0 || copied > 0 {
				s.t.Errorf("server %d has copied %d bytes, and %d chunks lack replicas", server, copied, r.UnderReplicated)
			}
		}
	})
}
