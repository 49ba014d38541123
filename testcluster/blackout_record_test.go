package testcluster

import (
	"context"
	"errors"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
)

// Tests of what must not take a write out of the client's record of unsynced writes.

// overwritesFirstChunk is writes for a synced file with two chunks.
func (s *survivor) overwritesFirstChunk() {
	s.putSynced("/new", pattern(dfs.MiB+survivorBytes, 3))
	s.writes(0)
}

// interceptSyncs restarts the mount. The returned function sets what happens just before its next
// request to a chunkserver for a sync.
func (s *survivor) interceptSyncs() (beforeNext func(func())) {
	var next atomic.Pointer[func()]
	s.config = func(c *client.Config) {
		c.Faults = func(_ context.Context, _, method string) rpc.Fault {
			if path.Base(method) == "Sync" {
				if happen := next.Swap(nil); happen != nil {
					(*happen)()
				}
			}
			return rpc.Fault{}
		}
	}
	s.adopt(s.restart())
	return func(happen func()) { next.Store(&happen) }
}

func TestWriteStaysAtRisk(t *testing.T) {
	for name, write := range map[string]func(*survivor){
		"after a sync of another chunk": func(s *survivor) {
			s.overwritesFirstChunk()
			s.closes()
			check(s.t, s.blackoutSite.open("/new", newBytes, dfs.MiB).LowLevel().SyncOwnWrites(s.ctx))
		},
		"after a truncation above it": func(s *survivor) {
			s.overwritesFirstChunk()
			check(s.t, s.file.Truncate(s.ctx, dfs.MiB+1))
		},
		"during a flush": func(s *survivor) {
			beforeSync := s.interceptSyncs()
			survivorWrites["a closed overwrite"](s)
			beforeSync(func() { s.writes(dfs.MiB) }) // The flush does not know of this chunk.
			check(s.t, s.flushes(theWriter.UID))
		},
		"after a durable write, and before a crash of the mount": func(s *survivor) {
			s.writes(0)
			s.writeBack("/new", 0, 0, 1, 2)
			check(s.t, second(s.file.WriteAt(oldBytes, 0)))
			s.adopt(s.lineage.crash())
		},
		"among many programs that have ended": func(s *survivor) {
			const running = 2
			s.c.Inodes().WatchPrograms(func(id uint64) bool { return id == running })
			f := s.blackoutSite.open("/new", nil, 0)
			for id := range uint64(40) {
				f.LowLevel().SetProgram(client.Program{ID: 1 + id})
				check(s.t, second(f.WriteAt(newBytes, 0)))
			}
			time.Sleep(time.Millisecond) // The client forgets them in the background.
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSurvivor(t, write, func(s *survivor) {
				s.blackout()
				wantErr(s.t, "a read by a new handle", readsFrom(s.opens(os.O_RDONLY)), dfserr.ErrUnsyncedLost)
			})
		})
	}
}

// The leader has told the flush of no loss, and the primary then syncs what is left.
func TestBlackoutDuringAFlush(t *testing.T) {
	withSurvivor(t, func(*survivor) {}, func(s *survivor) {
		beforeSync := s.interceptSyncs()
		survivorWrites["a closed overwrite"](s)
		beforeSync(s.blackout)
		wantErr(s.t, "the flush", s.flushes(theWriter.UID), dfserr.ErrUnsyncedLost)
	})
}

// The mount hears nothing from the leader that has seen the servers return.
func TestNextLeaderTellsOfABlackout(t *testing.T) {
	withSurvivor(t, survivorWrites["a new open file"], func(s *survivor) {
		s.Net.Cut(s.host, MasterHost)
		s.blackout()
		time.Sleep(5 * time.Second)
		check(s.t, errors.Join(s.KillMaster(s.ctx), s.StartMaster(s.ctx)))
		s.Net.Heal(s.host, MasterHost)
		wantErr(s.t, "the rename", s.renames(), dfserr.ErrUnsyncedLost)
		wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/f", oldBytes)
	})
}

// The successor has heard of the power failure before it restores the handle, which is older.
func TestInheritedHandleFailsAfterItsWriterHasEnded(t *testing.T) {
	withSurvivor(t, survivorWrites["an open overwrite"], func(s *survivor) {
		s.runs = false
		s.blackout()
		s.start(s.kill())
		check(s.t, second(s.Stat(s.ctx, "/f")))
		s.adopt(s.inherit(false))
		wantErr(s.t, "the read", readsFrom(s.file), dfserr.ErrUnsyncedLost)
	})
}

// The later writes get higher numbers than the lost one, so the log seems to have them all.
func TestWritesThatWaitForTheServersHideNoLoss(t *testing.T) {
	withSurvivor(t, survivorWrites["an open overwrite"], func(s *survivor) {
		s.cutPower()
		var writes sync.WaitGroup
		for off := range int64(3) {
			writes.Go(func() {
				wantErr(s.t, "a write", second(s.file.WriteAt(newBytes[:1], off)), dfserr.ErrUnsyncedLost)
			})
		}
		time.Sleep(5 * time.Second)
		s.starts(s.ctx, s.t, 0, 1, 2)
		writes.Wait()
		wantErr(s.t, "a read by a new handle", readsFrom(s.opens(os.O_RDONLY)), dfserr.ErrUnsyncedLost)
	})
}

// The leader does not know of this loss, and has finalized the file's length in the meantime.
func TestLossOfAWriteThatNoRecordRequires(t *testing.T) {
	withSurvivor(t, survivorWrites["an overwrite that the leader ignores at the close"], func(s *survivor) {
		s.blackout()
		wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/new", oldBytes)
		time.Sleep(5 * time.Minute)
		wantErr(s.t, "a read by a new handle", readsFrom(s.opens(os.O_RDONLY)), dfserr.ErrUnsyncedLost)
	})
}
