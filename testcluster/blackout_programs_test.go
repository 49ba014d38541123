package testcluster

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// Tests of what the programs on a surviving mount need for their recovery.

// A write that lands behind lost ones leaves a gap, from which a log cannot recover. It does not
// help that the write then fails.
func TestNoWriteFollowsALostOne(t *testing.T) {
	writes := map[string]func(*survivor) error{
		"an append": func(s *survivor) error { return second(s.file.Append(s.ctx, newBytes)) },
		"a write":   func(s *survivor) error { return second(s.file.WriteAt(newBytes, 2*survivorBytes)) },
		"write-back": func(s *survivor) error {
			return cmp.Or(second(s.file.LowLevel().WriteBackAt(newBytes, 2*survivorBytes)), s.file.Sync(s.ctx))
		},
	}
	outages := map[string]func(s *survivor, write func(*survivor) error) error{
		"waits for the servers": func(s *survivor, write func(*survivor) error) error {
			s.cutPower()
			written := make(chan error)
			go func() { written <- write(s) }()
			time.Sleep(time.Second)
			s.starts(s.ctx, s.t, 0, 1, 2)
			return <-written
		},
		"precedes the leader's news": func(s *survivor, write func(*survivor) error) error {
			s.Net.Cut(s.host, MasterHost)
			s.blackout()
			s.c = s.dial(s.ctx, s.t)
			check(s.t, s.opens(os.O_RDWR).Sync(s.ctx)) // The chunk gets a primary again.
			time.AfterFunc(time.Second, func() { s.Net.Heal(s.host, MasterHost) })
			return write(s)
		},
	}
	for name, write := range writes {
		for when, outage := range outages {
			for _, lost := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s %s, lost %t", name, when, lost), func(t *testing.T) {
					withSurvivor(t, func(s *survivor) {
						s.putSynced("/new", oldBytes)
						time.Sleep(5 * time.Second) // Write-back needs a file that no other client can know.
						s.writes(survivorBytes)
					}, func(s *survivor) {
						want := oldBytes
						if !lost {
							s.writeBack("/new", 0, 0, 1, 2)
							want = slices.Concat(oldBytes, newBytes, newBytes)
						}
						if err := outage(s, write); lost {
							wantEIO(s.t, name, err)
						} else {
							check(s.t, err)
						}
						wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/new", want)
					})
				})
			}
		}
	}
}

// opensFor returns a write handle of another program than theWriter.
func (s *survivor) opensFor(program uint64, path string) *client.File {
	f := s.blackoutSite.open(path, nil, 0)
	f.LowLevel().SetProgram(client.Program{ID: program, UID: theWriter.UID})
	return f
}

// An idle process keeps SQLite's index of the log alive, so a new one would trust the older bytes.
func TestIdleProcessOfADatabaseKeepsTheLoss(t *testing.T) {
	for _, locks := range []string{"held", "hidden", "none", "another program's"} {
		t.Run(locks, func(t *testing.T) {
			withSurvivor(t, survivorWrites["a closed overwrite"], func(s *survivor) {
				const idle = 20
				log := s.opensFor(idle, "/new")
				switch locks {
				case "held":
					check(s.t, second(s.opensFor(idle, "/index").Lock(s.ctx, client.SharedLock)))
				case "hidden":
					s.c.Inodes().AssumeLocks()
				case "another program's":
					check(s.t, second(s.opensFor(idle+1, "/index").Lock(s.ctx, client.SharedLock)))
				}
				s.blackout()
				wantEIO(s.t, "the sync", s.opens(os.O_RDONLY).Sync(s.ctx))
				if err := readsFrom(s.opens(os.O_RDONLY)); locks == "held" || locks == "hidden" {
					wantEIO(s.t, "a new handle", err)
				} else {
					check(s.t, err)
				}
				wantEIO(s.t, "the idle handle", readsFrom(log))
				_ = log.Close() // It may repeat the error.
				check(s.t, readsFrom(s.opens(os.O_RDONLY)))
			})
		})
	}
}

// A script writes a line to the log of the program that it restarts.
func TestEarlierWriterKeepsOnlyItsOwnLoss(t *testing.T) {
	const script = 20
	for name, test := range map[string]struct {
		pause time.Duration // after the script's write
		again bool          // the script also makes the last write
		kept  bool
	}{
		"the leader has synced its write": {time.Minute, false, false},
		"its write is lost too":           {0, false, true},
		"it has written again":            {time.Minute, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			scriptWrites := func(s *survivor) {
				f := s.opensFor(script, "/new")
				check(s.t, errors.Join(second(f.WriteAt(oldBytes, 0)), f.Close()))
			}
			withSurvivor(t, scriptWrites, func(s *survivor) {
				time.Sleep(test.pause)
				s.writes(survivorBytes)
				s.closes()
				if test.again {
					scriptWrites(s)
				}
				s.c.Inodes().WatchPrograms(func(id uint64) bool { return id == script })
				s.blackout()
				if err := readsFrom(s.opens(os.O_RDONLY)); test.kept {
					wantEIO(s.t, "a new handle", err)
				} else {
					check(s.t, err)
				}
			})
		})
	}
}

// A program would otherwise wait for the servers at its first read of each file.
func TestOneFileInDoubtVerifiesAll(t *testing.T) {
	withSurvivor(t, survivorWrites["a new closed file"], func(s *survivor) {
		other := s.blackoutSite.open("/other", oldBytes, 0)
		check(s.t, other.Close())
		time.Sleep(time.Minute)
		s.blackout()
		check(s.t, readsFrom(s.opens(os.O_RDONLY)))
		time.Sleep(10 * time.Second)
		if s.c.Inodes().MayHaveLostWrites(other.Inode()) {
			s.t.Error("the other file is still in doubt")
		}
	})
}

// The session has expired with changes in two directories. Each used to fail a flush of its own.
func TestOneFlushReportsAllLostChanges(t *testing.T) {
	withSurvivor(t, func(*survivor) {}, func(s *survivor) {
		inodes := s.c.Inodes()
		mkdir := func(parent client.InodeID, name string) client.InodeID {
			a, err := inodes.Make(s.ctx, client.Caller{}, parent, []byte(name), client.NewNode{Mode: syscall.S_IFDIR | 0o755})
			check(s.t, err)
			return a.Inode
		}
		dirs := []client.InodeID{mkdir(dfs.RootInode, "a"), mkdir(dfs.RootInode, "b")}
		for i := range 20 { // The mount gets their delegations.
			mkdir(dirs[i%2], fmt.Sprint(i))
		}
		check(s.t, inodes.SyncFS(s.ctx))
		s.Net.Cut(s.host, MasterHost)
		for _, dir := range dirs {
			mkdir(dir, "lost")
		}
		s.lateBlackout()
		wantErr(s.t, "the first flush", inodes.SyncFS(s.ctx), client.ErrBehindLost)
		check(s.t, inodes.SyncFS(s.ctx))
	})
}

// The job does not sync, and does not use a file again after its close.
func TestConfirmWrites(t *testing.T) {
	for name, test := range map[string]struct {
		then func(*blackoutSite)
		want error
	}{
		"no power failure":   {func(*blackoutSite) {}, nil},
		"a loss":             {(*blackoutSite).blackout, client.ErrUnsyncedLost},
		"a harmless failure": {func(s *blackoutSite) { time.Sleep(time.Minute); s.blackout() }, nil},
		"a removed file":     {func(s *blackoutSite) { s.blackout(); check(s.t, s.c.Remove(s.ctx, "/new")) }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			withBlackoutSite(t, func(s *blackoutSite) {
				s.put("/new", newBytes, 0)
				test.then(s)
				s.put("/next", newBytes, 0)
				if err := s.c.ConfirmWrites(s.ctx); !errors.Is(err, test.want) {
					s.t.Errorf("ConfirmWrites returns %v, want %v", err, test.want)
				}
			})
		})
	}
}
