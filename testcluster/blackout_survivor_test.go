package testcluster

import (
	"context"
	"errors"
	"maps"
	"os"
	"path"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/statefile"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests of a client that keeps its power while its servers lose theirs.

const survivorBytes = 20_000

var oldBytes, newBytes = pattern(survivorBytes, 1), pattern(survivorBytes, 2)

// survivor is a mount on a blackoutSite, which has written newBytes to /new. /f has oldBytes.
type survivor struct {
	*blackoutSite
	*lineage
	t    *testing.T
	ctx  context.Context
	file *client.File // nil after its close
	runs bool         // the writing program
}

var theWriter = client.Program{ID: 7, UID: 1000}

func withSurvivor(t *testing.T, write func(*survivor), test func(*survivor)) {
	withBlackoutSite(t, func(site *blackoutSite) {
		s := &survivor{blackoutSite: site, t: site.t, ctx: site.ctx, runs: true}
		s.lineage = &lineage{t: s.t, ctx: s.ctx, cl: site.Cluster}
		defer func() {
			for _, m := range s.all {
				m.bury()
			}
		}()
		state, err := statefile.Create()
		check(s.t, err)
		s.start(state)
		s.adopt(s.inherit(false))
		s.putSynced("/f", oldBytes)
		write(s)
		test(s)
	})
}

// adopt continues with a new process of the mount.
func (s *survivor) adopt(files map[uint64]client.InheritedFile) {
	s.c, s.file = s.mortal.Client, files[1].File
	s.c.Inodes().WatchPrograms(func(uint64) bool { return s.runs })
}

// writes writes newBytes, and leaves the file open.
func (s *survivor) writes(off int64) {
	s.file = s.blackoutSite.open("/new", nil, 0)
	s.file.LowLevel().Save(1, client.Caller{})
	s.file.LowLevel().SetProgram(theWriter)
	check(s.t, second(s.file.WriteAt(newBytes, off)))
}

func (s *survivor) closes() {
	check(s.t, s.file.Close())
	s.file = nil
}

// opens returns another handle of /new.
func (s *survivor) opens(flag int) *client.File {
	f, err := s.c.OpenFile(s.ctx, "/new", flag, 0)
	check(s.t, err)
	return f
}

// handle returns the writer's handle, or another one after its close.
func (s *survivor) handle() *client.File {
	if s.file == nil {
		return s.opens(os.O_RDWR)
	}
	return s.file
}

func readsFrom(f *client.File) error { return second(f.ReadAt(make([]byte, survivorBytes), 0)) }

func (s *survivor) renames() error {
	return s.c.Inodes().Rename(s.ctx, client.Caller{}, dfs.RootInode, []byte("new"), dfs.RootInode, []byte("f"))
}

func (s *survivor) flushes(uid uint32) error {
	err := s.c.Inodes().SyncFS(s.ctx)
	s.c.Inodes().TakeLostWrites(s.ctx, uid, func(client.InodeID, client.Program) { err = dfserr.ErrUnsyncedLost })
	return err
}

var survivorWrites = map[string]func(*survivor){
	"a new open file":    func(s *survivor) { s.writes(0) },
	"a new closed file":  func(s *survivor) { s.writes(0); s.closes() },
	"an open overwrite":  func(s *survivor) { s.putSynced("/new", oldBytes); s.writes(0) },
	"a closed overwrite": func(s *survivor) { s.putSynced("/new", oldBytes); s.writes(0); s.closes() },
	"an overwrite that the leader ignores at the close": func(s *survivor) {
		s.putSynced("/new", oldBytes)
		s.writes(0)
		check(s.t, s.dial(s.ctx, s.t).SetReplication(s.ctx, "/new", 2)) // The chunk gets a new version.
		time.Sleep(time.Second)
		s.closes()
	},
}

var survivorCalls = map[string]func(*survivor) error{
	"read":                 func(s *survivor) error { return readsFrom(s.handle()) },
	"read by a new handle": func(s *survivor) error { return readsFrom(s.opens(os.O_RDONLY)) },
	"read by path":         func(s *survivor) error { return second(s.c.ReadFile(s.ctx, "/new")) },
	"write":                func(s *survivor) error { return second(s.handle().WriteAt(newBytes[:10], 0)) },
	"checksum":             func(s *survivor) error { return second(s.handle().Checksum(s.ctx)) },
	"sync":                 func(s *survivor) error { return s.opens(os.O_RDONLY).Sync(s.ctx) },
	"flush":                func(s *survivor) error { return s.flushes(theWriter.UID) },
	"rename":               (*survivor).renames,
	"rename by path":       func(s *survivor) error { return s.c.Rename(s.ctx, "/new", "/f") },
	"close and rename":     func(s *survivor) error { return s.opens(os.O_RDWR).CloseRename("/f", false) },
	"exchange":             func(s *survivor) error { return s.c.Exchange(s.ctx, "/f", "/new") },
	"batch": func(s *survivor) error {
		var b client.Batch
		b.Rename("/new", "/f")
		return s.c.Commit(s.ctx, &b)
	},
}

// Most of these calls used to succeed with older bytes, and the renames lost both versions.
func TestFirstCallAfterALoss(t *testing.T) {
	suite.Long(t)
	for written, write := range survivorWrites {
		for name, call := range survivorCalls {
			t.Run(written+", "+name, func(t *testing.T) {
				withSurvivor(t, write, func(s *survivor) {
					s.blackout()
					wantErr(s.t, name, call(s), dfserr.ErrUnsyncedLost)
					wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/f", oldBytes)
				})
			})
		}
	}
}

// The disks have written the data back by themselves, so the power failure takes nothing.
func TestFirstCallAfterAHarmlessBlackout(t *testing.T) {
	for name, call := range survivorCalls {
		t.Run(name, func(t *testing.T) {
			withSurvivor(t, survivorWrites["a new open file"], func(s *survivor) {
				s.writeBack("/new", 0, 1)
				s.blackout()
				check(s.t, call(s))
			})
		})
	}
}

// The mount learns of the power failure only from the reply that has the older bytes.
func TestChunkserversTellOfABlackout(t *testing.T) {
	for _, name := range []string{"read", "write"} {
		t.Run(name, func(t *testing.T) {
			withSurvivor(t, survivorWrites["an open overwrite"], func(s *survivor) {
				check(s.t, readsFrom(s.file)) // The location is cached.
				s.Net.SetDelay(MasterHost, s.host, 900*time.Millisecond)
				s.kills(s.ctx, s.t, 0, 1, 2)
				for i, d := range s.disks {
					s.disks[i] = d.CrashKeepNothing()
				}
				s.starts(s.ctx, s.t, 0, 1, 2)
				wantErr(s.t, name, survivorCalls[name](s), dfserr.ErrUnsyncedLost)
			})
		})
	}
}

// lateBlackout lets the mount's network return after its session has expired.
func (s *survivor) lateBlackout() {
	s.Net.Cut(s.host, MasterHost)
	s.blackout()
	time.Sleep(time.Minute)
	s.Net.Heal(s.host, MasterHost)
	time.Sleep(20 * time.Second)
}

func TestLossOutlastsSessionsAndProcesses(t *testing.T) {
	for event, happen := range map[string]func(*survivor){
		"a late network":          (*survivor).lateBlackout,
		"a crash before the loss": func(s *survivor) { s.adopt(s.lineage.crash()); s.blackout() },
		"a crash after the loss":  func(s *survivor) { s.blackout(); s.adopt(s.lineage.crash()) },
		"a restart after it":      func(s *survivor) { s.blackout(); s.adopt(s.restart()) },
		"a crash after its discovery": func(s *survivor) {
			s.blackout()
			wantEIO(s.t, "the first read", readsFrom(s.handle()))
			s.adopt(s.lineage.crash())
		},
		"another client's writes": func(s *survivor) {
			s.blackout()
			f, err := s.dial(s.ctx, s.t).OpenFile(s.ctx, "/new", os.O_RDWR, 0)
			check(s.t, err)
			for range 5 { // These reuse the numbers of the lost writes.
				check(s.t, second(f.WriteAt(newBytes[:1], 0)))
			}
			check(s.t, f.Close())
		},
	} {
		for _, written := range []string{"an open overwrite", "a closed overwrite"} {
			t.Run(written+", "+event, func(t *testing.T) {
				withSurvivor(t, survivorWrites[written], func(s *survivor) {
					happen(s)
					for _, name := range []string{"rename", "read", "read by a new handle", "flush", "sync"} {
						wantErr(s.t, name, survivorCalls[name](s), dfserr.ErrUnsyncedLost)
					}
					check(s.t, readsFrom(s.opens(os.O_RDONLY)))
				})
			})
		}
	}
}

func TestWhatEndsALoss(t *testing.T) {
	for name, test := range map[string]struct {
		then  func(*survivor)
		ended bool
	}{
		"failed reads and writes": {func(s *survivor) { wantEIO(s.t, "a write", survivorCalls["write"](s)) }, false},
		"the close":               {func(s *survivor) { wantEIO(s.t, "the close", s.file.Close()); s.file = nil }, false},
		"a flush":                 {func(s *survivor) { wantEIO(s.t, "the flush", s.flushes(0)) }, false},
		"a rename":                {func(s *survivor) { wantEIO(s.t, "the rename", s.renames()) }, false},
		"time":                    {func(*survivor) { time.Sleep(2 * dfs.LossRefusal) }, false},
		"the writer's sync":       {func(s *survivor) { wantEIO(s.t, "the sync", s.file.Sync(s.ctx)) }, true},
		"a new handle's sync":     {func(s *survivor) { wantEIO(s.t, "the sync", s.opens(os.O_RDWR).Sync(s.ctx)) }, true},
		"the writer's end":        {func(s *survivor) { s.runs = false }, true},
		"O_TRUNC":                 {func(s *survivor) { s.opens(os.O_RDWR | os.O_TRUNC) }, true},
		"O_CREAT and O_TRUNC":     {func(s *survivor) { s.opens(os.O_RDWR | os.O_CREATE | os.O_TRUNC) }, true},
		"WriteFile":               {func(s *survivor) { check(s.t, s.c.WriteFile(s.ctx, "/new", nil, 0)) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			withSurvivor(t, survivorWrites["an open overwrite"], func(s *survivor) {
				reader := s.opens(os.O_RDONLY)
				s.blackout()
				wantEIO(s.t, "the first read", readsFrom(s.file))
				test.then(s)
				f := s.opens(os.O_RDWR)
				err := errors.Join(second(f.WriteAt(newBytes, 0)), readsFrom(f), f.Sync(s.ctx), f.Close())
				if test.ended {
					check(s.t, err)
					wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/new", newBytes)
				} else {
					wantEIO(s.t, "a new handle", err)
				}
				wantEIO(s.t, "a handle that was open", readsFrom(reader))
			})
		})
	}
}

// cp has ended, and its script relies on the copy.
func TestLossOfAnEndedProgram(t *testing.T) {
	withSurvivor(t, survivorWrites["a closed overwrite"], func(s *survivor) {
		s.runs = false
		s.blackout()
		later := s.opens(os.O_RDWR)
		later.LowLevel().SetProgram(client.Program{ID: theWriter.ID + 1})
		check(s.t, errors.Join(readsFrom(later), second(later.Append(s.ctx, newBytes)), later.LowLevel().Record(s.ctx, time.Now)))
		check(s.t, s.flushes(theWriter.UID+1))
		wantEIO(s.t, "the flush", s.flushes(theWriter.UID))
		check(s.t, s.flushes(theWriter.UID))
		time.Sleep(2 * dfs.LossRefusal)
		wantEIO(s.t, "the first rename", s.renames())
		wantEIO(s.t, "the second rename", s.renames())
		wantEIO(s.t, "a sync that only confirms", s.opens(os.O_RDONLY).Sync(s.ctx))
		check(s.t, errors.Join(readsFrom(later), s.opens(os.O_RDONLY).Sync(s.ctx), s.renames()))
	})
}

func TestRenamesOfALostFile(t *testing.T) {
	shell := func(s *survivor) *client.Client {
		m, err := s.spawn(s.ctx, 99, nil, func(c *client.Config) { c.Proxy, c.CacheNames = true, false })
		check(s.t, err)
		s.all = append(s.all, m)
		return m.Client
	}
	grows := func(s *survivor) {
		s.c = s.dial(s.ctx, s.t)
		s.put("/new", newBytes, 0)
	}
	byShell := func(s *survivor) error { return shell(s).Rename(s.ctx, "/new", "/f") }
	for name, test := range map[string]struct {
		rename  func(*survivor) error
		refused bool
	}{
		"to a free name":                   {func(s *survivor) error { return s.c.Rename(s.ctx, "/new", "/free") }, false},
		"by a rebooted client":             {func(s *survivor) error { return s.dial(s.ctx, s.t).Rename(s.ctx, "/new", "/f") }, false},
		"by the shell":                     {byShell, true},
		"by the shell, much later":         {func(s *survivor) error { time.Sleep(2 * dfs.LossRefusal); return byShell(s) }, true},
		"by the shell, after it has grown": {func(s *survivor) error { grows(s); return byShell(s) }, true},
		"by the shell, ten minutes after it has grown": {func(s *survivor) error {
			grows(s)
			time.Sleep(dfs.LossRefusal + time.Minute)
			return byShell(s)
		}, false},
		"by the mount, after a sync and after its loss is cleared": {func(s *survivor) error {
			wantEIO(s.t, "the sync", s.opens(os.O_RDONLY).Sync(s.ctx))
			wantEIO(s.t, "the first rename", s.renames())
			check(s.t, second(s.c.Admin().ClearLosses(s.ctx, "/")))
			return s.renames()
		}, false},
		"by the shell, after its loss is cleared": {func(s *survivor) error {
			check(s.t, second(s.c.Stat(s.ctx, "/new")))
			check(s.t, second(s.c.Admin().ClearLosses(s.ctx, "/")))
			return byShell(s)
		}, false},
		"after the writer's end, ten minutes after a refusal": {func(s *survivor) error {
			s.runs = false
			wantEIO(s.t, "the first rename", s.renames())
			time.Sleep(dfs.LossRefusal + time.Minute)
			return s.renames()
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			withSurvivor(t, survivorWrites["a new closed file"], func(s *survivor) {
				s.blackout()
				if err := test.rename(s); test.refused {
					wantEIO(s.t, "the rename", err)
				} else {
					check(s.t, err)
				}
			})
		})
	}
}

// Another client has written the file, so only the leader knows of its loss.
func TestRenameByAMountWhoseSessionHasExpired(t *testing.T) {
	withSurvivor(t, func(s *survivor) {
		mount := s.c
		s.c = s.dial(s.ctx, s.t)
		s.put("/new", newBytes, 0)
		s.c = mount
	}, func(s *survivor) {
		s.lateBlackout()
		wantEIO(s.t, "the rename", s.renames())
	})
}

// The rename has passed the client's check, and waits for the servers.
func TestBlackoutDuringARename(t *testing.T) {
	withSurvivor(t, survivorWrites["a new open file"], func(s *survivor) {
		s.cutPower()
		renamed := make(chan error)
		go func() { renamed <- s.renames() }()
		time.Sleep(5 * time.Second)
		s.starts(s.ctx, s.t, 0, 1, 2)
		wantEIO(s.t, "the rename", <-renamed)
		wantContent(s.ctx, s.t, s.dial(s.ctx, s.t), "/f", oldBytes)
	})
}

// The exchange has taken effect, but its reply was lost together with the servers' power.
func TestBlackoutRepeatsNoExchange(t *testing.T) {
	withSurvivor(t, survivorWrites["a new closed file"], func(s *survivor) {
		check(s.t, s.opens(os.O_RDONLY).Sync(s.ctx))
		s.Net.CutOneWay(MasterHost, s.host)
		exchanged := make(chan error)
		go func() { exchanged <- s.c.Exchange(s.ctx, "/new", "/f") }()
		time.Sleep(5 * time.Second)
		s.blackout()
		s.Net.Heal(MasterHost, s.host)
		check(s.t, <-exchanged)
		wantContent(s.ctx, s.t, s.c, "/f", newBytes)
	})
}

// Once the client has checked its writes, an earlier power failure costs it nothing either.
func TestCallsDoNotGrowAfterABlackout(t *testing.T) {
	var mu sync.Mutex
	calls := map[string]int{}
	disks, on := disksOf(3, vfstest.NewCrashable)
	forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		m, err := cl.spawn(ctx, 1, nil, func(c *client.Config) {
			c.CacheNames, c.Faults = false, func(_ context.Context, _, method string) rpc.Fault {
				mu.Lock()
				defer mu.Unlock()
				calls[path.Base(method)]++
				return rpc.Fault{}
			}
		})
		check(t, err)
		defer m.bury()
		s := &blackoutSite{cl, t, ctx, m.Client, disks}
		s.putSynced("/f", oldBytes)
		work := func() map[string]int {
			mu.Lock()
			clear(calls)
			mu.Unlock()
			f := s.open("/new", newBytes, 0)
			check(t, errors.Join(readsFrom(f), second(f.WriteAt(newBytes, 0)), f.Close(), s.c.Rename(ctx, "/new", "/f")))
			mu.Lock()
			defer mu.Unlock()
			return maps.Clone(calls)
		}
		want := map[string]int{"Create": 1, "AddChunk": 1, "Read": 1, "CommitLength": 1, "Rename": 1}
		if got := work(); !maps.Equal(got, want) {
			t.Errorf("before a power failure, the calls are %v, want %v", got, want)
		}
		s.blackout()
		check(t, readsFrom(s.open("/f", nil, 0)))
		if got := work(); !maps.Equal(got, want) {
			t.Errorf("after a power failure, the calls are %v, want %v", got, want)
		}
	})
}

// The session has expired with a write on its way. Reads used to return the older bytes.
func TestLostWriteBackFailsReads(t *testing.T) {
	withSurvivor(t, survivorWrites["an open overwrite"], func(s *survivor) {
		check(s.t, s.file.Sync(s.ctx))
		time.Sleep(5 * time.Second) // No other client can have the file's locations any more.
		check(s.t, errors.Join(second(s.file.LowLevel().WriteBackAt(newBytes, 0)), s.file.Sync(s.ctx)))
		for i := range s.disks {
			s.Net.Cut(s.host, ChunkserverHost(i))
		}
		check(s.t, second(s.file.LowLevel().WriteBackAt(oldBytes, 0)))
		s.lateBlackout()
		for i := range s.disks {
			s.Net.Heal(s.host, ChunkserverHost(i))
		}
		for _, name := range []string{"read", "read by a new handle", "rename", "sync"} {
			wantEIO(s.t, name, survivorCalls[name](s))
		}
		check(s.t, readsFrom(s.opens(os.O_RDONLY)))
		wantEIO(s.t, "close", s.file.Close())
		wantEIO(s.t, "a flush after the close", s.flushes(theWriter.UID))
		check(s.t, s.flushes(theWriter.UID))
	})
}
