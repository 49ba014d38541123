package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

// Tests of power failures of all servers (docs/design/power-failures.md).

// blackoutSite is a cluster of three chunkservers whose power can fail. Its client keeps running.
type blackoutSite struct {
	*Cluster
	t     *testing.T
	ctx   context.Context
	c     *client.Client
	disks []*vfstest.Crashable
}

func withBlackoutSite(t *testing.T, test func(*blackoutSite)) {
	disks, on := disksOf(3, vfstest.NewCrashable)
	forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		time.Sleep(dfs.SyncInterval + time.Second) // the boot ids are recorded, and the next round is far away
		test(&blackoutSite{cl, t, ctx, cl.dial(ctx, t), disks})
	})
}

// open opens or creates a file with chunks of 1 MiB, and writes to it.
func (s *blackoutSite) open(path string, data []byte, off int64) *client.File {
	s.t.Helper()
	f, err := s.c.CreateFile(s.ctx, path, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MiB})
	check(s.t, err)
	check(s.t, second(f.WriteAt(data, off)))
	return f
}

func (s *blackoutSite) put(path string, data []byte, off int64) {
	s.t.Helper()
	check(s.t, s.open(path, data, off).Close())
}

func (s *blackoutSite) putSynced(path string, data []byte) {
	s.t.Helper()
	f := s.open(path, data, 0)
	check(s.t, errors.Join(f.Sync(s.ctx), f.Close()))
}

// logOf returns the directory and the path of a chunk's log.
func (s *blackoutSite) logOf(path string, index int) (dir, log string) {
	all, err := s.c.Admin().Chunks(s.ctx, path)
	check(s.t, err)
	dir = fmt.Sprintf("chunks/%02x", uint8(all[index].Chunk))
	return dir, dir + "/" + all[index].Chunk.String()
}

// writeBack makes a chunk's log durable on some servers, as their kernels may at any time.
func (s *blackoutSite) writeBack(path string, index int, servers ...int) {
	dir, name := s.logOf(path, index)
	for _, i := range servers {
		log, err := s.disks[i].OpenFile(name, os.O_RDWR, 0)
		check(s.t, err)
		check(s.t, errors.Join(log.Sync(), log.Close(), s.disks[i].SyncDir(dir)))
	}
}

// cutPower stops all servers, discards what they have not synced, and starts the master again.
func (s *blackoutSite) cutPower() {
	check(s.t, s.KillMaster(s.ctx))
	s.kills(s.ctx, s.t, 0, 1, 2)
	for i, d := range s.disks {
		s.disks[i] = d.CrashKeepNothing()
	}
	check(s.t, s.StartMaster(s.ctx))
}

func (s *blackoutSite) blackout() {
	s.cutPower()
	s.starts(s.ctx, s.t, 0, 1, 2)
}

// wantUsable checks the contents of /f, and that it can be written and synced in a healthy cluster.
func (s *blackoutSite) wantUsable(want []byte) {
	s.t.Helper()
	s.c = s.dial(s.ctx, s.t)
	if info, err := s.c.Stat(s.ctx, "/f"); err != nil || info.Size() != int64(len(want)) {
		s.t.Fatalf("stat returns %+v, %v; want %d bytes", info, err, len(want))
	}
	wantContent(s.ctx, s.t, s.c, "/f", want)
	f, more := s.open("/f", nil, 0), pattern(5000, 9)
	check(s.t, errors.Join(second(f.Append(s.ctx, more)), f.Sync(s.ctx), f.Close()))
	wantContent(s.ctx, s.t, s.c, "/f", slices.Concat(want, more))
	time.Sleep(3 * time.Second)
	if found := broken(s.ctx, s.t, s.c); slices.ContainsFunc(found, func(f client.Finding) bool { return f.Live < 2 }) {
		s.t.Errorf("fsck says %+v", found)
	}
}

func wantEIO(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("%s returns %v, want EIO", what, err)
	}
}

// Most of these files used to give EIO for good, or zeros.
func TestWhatABlackoutLeaves(t *testing.T) {
	const n = 20_000
	data, other := pattern(2*dfs.MiB+n, 1), pattern(n, 2)
	// twoChunks leaves the first chunk with n durable bytes, and the second one whole.
	twoChunks := func(s *blackoutSite) *client.File {
		f := s.open("/f", data[:n], 0)
		s.writeBack("/f", 0, 0, 1, 2)
		check(s.t, second(f.WriteAt(data[n:dfs.MiB+n], n)))
		s.writeBack("/f", 1, 0, 1, 2)
		return f
	}
	afterTruncation := func(s *blackoutSite) *client.File {
		f := s.open("/f", data[:2*n], 0)
		check(s.t, errors.Join(s.dial(s.ctx, s.t).Truncate(s.ctx, "/f", n), second(f.WriteAt(data[dfs.MiB:dfs.MiB+n], dfs.MiB))))
		return f
	}
	withHole := slices.Concat(data[:n], make([]byte, dfs.MiB-n), data[dfs.MiB:dfs.MiB+n])
	for name, test := range map[string]struct {
		work func(*blackoutSite)
		want []byte
	}{
		"a new file":                  {func(s *blackoutSite) { s.put("/f", data[:n], 0) }, nil},
		"three chunks":                {func(s *blackoutSite) { s.put("/f", data, 0) }, nil},
		"an open file":                {func(s *blackoutSite) { s.open("/f", data, 0) }, nil},
		"an append":                   {func(s *blackoutSite) { s.putSynced("/f", data[:n]); s.put("/f", data[n:], n) }, data[:n]},
		"an append to an inline file": {func(s *blackoutSite) { s.put("/f", data[:99], 0); s.put("/f", other, 99) }, data[:99]},
		"an append in a new chunk":    {func(s *blackoutSite) { s.putSynced("/f", data[:dfs.MiB]); s.put("/f", other, dfs.MiB) }, data[:dfs.MiB]},
		"an overwrite":                {func(s *blackoutSite) { s.putSynced("/f", data[:n]); s.put("/f", other, 0) }, data[:n]},
		"one whole log": {func(s *blackoutSite) {
			s.put("/f", other, 0)
			s.writeBack("/f", 0, member(s.ctx, s.t, s.Cluster, "/f", 2))
		}, other},
		"one short log": {func(s *blackoutSite) {
			s.put("/f", other, 0)
			s.writeBack("/f", 0, member(s.ctx, s.t, s.Cluster, "/f", 2))
			s.put("/f", other, n)
		}, other},
		"a length that was set before": {func(s *blackoutSite) {
			f := s.open("/f", nil, 0)
			check(s.t, errors.Join(f.Truncate(s.ctx, n), second(f.WriteAt(data, 0)), f.Close()))
		}, make([]byte, n)},
		"a length that was set afterwards": {func(s *blackoutSite) {
			s.put("/f", other, 0)
			check(s.t, s.c.Truncate(s.ctx, "/f", n))
		}, make([]byte, n)},
		"a gap between chunks":  {func(s *blackoutSite) { check(s.t, twoChunks(s).Close()) }, data[:n]},
		"a gap in an open file": {func(s *blackoutSite) { twoChunks(s) }, data[:n]},
		"an append during which a chunk gets a new version": {func(s *blackoutSite) {
			f := s.open("/f", data[:n], 0)
			check(s.t, second(s.c.CreateSnapshot(s.ctx, "/", "s")))
			s.Net.SetDelay(ClientHost(0), MasterHost, 50*time.Millisecond) // the primary reaches the leader first
			check(s.t, second(f.WriteAt(data[n:dfs.MiB+n], n)))
			s.writeBack("/f", 1, 0, 1, 2)
		}, data[:dfs.MiB+n]},
		"the same, repeated after a timeout": {func(s *blackoutSite) {
			f := s.open("/f", data[:n], 0)
			check(s.t, second(s.c.CreateSnapshot(s.ctx, "/", "s")))
			s.Net.SetDelay(ClientHost(0), MasterHost, 50*time.Millisecond)
			s.Net.SetDelay(MasterHost, ClientHost(0), time.Second)
			brief, cancel := context.WithTimeout(s.ctx, time.Second) // only the reply comes too late
			defer cancel()
			if _, err := f.WithContext(brief).WriteAt(data[n:dfs.MiB+n], n); err == nil {
				s.t.Fatal("the write has not timed out")
			}
			s.Net.SetDelay(MasterHost, ClientHost(0), 0)
			check(s.t, second(f.WriteAt(data[n:dfs.MiB+n], n)))
			s.writeBack("/f", 1, 0, 1, 2)
		}, data[:dfs.MiB+n]},
		"a gap before another client's synced part": {func(s *blackoutSite) {
			twoChunks(s)
			s.c = s.dial(s.ctx, s.t)
			check(s.t, s.open("/f", data[dfs.MiB:dfs.MiB+n], dfs.MiB).LowLevel().SyncOwnWrites(s.ctx))
		}, withHole},
		"a gap before a later handle's synced part": {func(s *blackoutSite) {
			check(s.t, twoChunks(s).Close())
			check(s.t, s.open("/f", data[dfs.MiB:dfs.MiB+n], dfs.MiB).LowLevel().SyncOwnWrites(s.ctx))
		}, withHole},
		"a synced chunk after another client's truncation": {func(s *blackoutSite) { check(s.t, afterTruncation(s).Sync(s.ctx)) }, withHole},
		"the same without a sync":                          {func(s *blackoutSite) { afterTruncation(s); s.writeBack("/f", 1, 0, 1, 2) }, withHole},
		"a synced chunk after an earlier loss": {func(s *blackoutSite) {
			f := s.open("/f", data[:n], 0)
			check(s.t, errors.Join(f.Sync(s.ctx), second(f.WriteAt(other, n))))
			s.blackout()
			wantEIO(s.t, "the write", second(f.WriteAt(data[dfs.MiB:dfs.MiB+n], dfs.MiB)))
			wantEIO(s.t, "the first sync", f.Sync(s.ctx))
			check(s.t, s.open("/f", data[dfs.MiB:dfs.MiB+n], dfs.MiB).Sync(s.ctx))
		}, withHole},
		"a file that was closed a round ago": {func(s *blackoutSite) { s.put("/f", data, 0); time.Sleep(dfs.SyncInterval) }, data},
		"a rewritten file": {func(s *blackoutSite) {
			s.putSynced("/f", other)
			f, err := s.c.OpenFile(s.ctx, "/f", os.O_WRONLY|os.O_TRUNC, 0)
			check(s.t, err)
			check(s.t, errors.Join(second(f.Write(data)), f.Close()))
			time.Sleep(100 * time.Millisecond)
		}, data},
		"a rename": {func(s *blackoutSite) {
			s.putSynced("/f", other)
			s.put("/new", data, 0)
			check(s.t, s.c.Rename(s.ctx, "/new", "/f"))
		}, data},
		"a rename of an open file": {func(s *blackoutSite) {
			s.putSynced("/f", other)
			s.open("/new", data, 0)
			check(s.t, s.c.Rename(s.ctx, "/new", "/f"))
		}, data},
		"an exchange": {func(s *blackoutSite) {
			s.putSynced("/f", other)
			s.put("/new", data, 0)
			check(s.t, s.c.Exchange(s.ctx, "/f", "/new"))
		}, data},
		"a rename to a free name, which waits for no sync": {func(s *blackoutSite) {
			s.put("/new", data, 0)
			check(s.t, s.c.Rename(s.ctx, "/new", "/f"))
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			withBlackoutSite(t, func(s *blackoutSite) {
				test.work(s)
				s.blackout()
				s.wantUsable(test.want)
			})
		})
	}
}

func TestLossThatNoBlackoutExplains(t *testing.T) {
	data := pattern(20_000, 1)
	vanishes := func(s *blackoutSite) {
		dir, log := s.logOf("/f", 0)
		s.cutPower()
		for _, d := range s.disks {
			check(s.t, errors.Join(d.Remove(log), d.SyncDir(dir)))
		}
		s.starts(s.ctx, s.t, 0, 1, 2)
	}
	for name, test := range map[string]struct {
		lose func(*blackoutSite)
		want []byte // after the revert
	}{
		"the writer has synced": {func(s *blackoutSite) { s.putSynced("/f", data); vanishes(s) }, make([]byte, len(data))},
		"a round has synced": {func(s *blackoutSite) {
			s.put("/f", data, 0)
			time.Sleep(dfs.SyncInterval)
			vanishes(s)
		}, make([]byte, len(data))},
		"the writer has synced a part": {func(s *blackoutSite) {
			f := s.open("/f", data, 0)
			check(s.t, errors.Join(f.Sync(s.ctx), second(f.WriteAt(data, 10)), f.Close()))
			vanishes(s)
		}, nil},
		"only an append is unsynced": {func(s *blackoutSite) {
			s.putSynced("/f", data)
			s.put("/f", data, int64(len(data)))
			vanishes(s)
		}, make([]byte, len(data))},
		"the power has failed before the chunk existed": {func(s *blackoutSite) {
			f := s.open("/f", data, 0)
			check(s.t, f.Sync(s.ctx))
			s.blackout()
			time.Sleep(2 * dfs.SyncInterval)
			check(s.t, errors.Join(second(f.WriteAt(data, dfs.MiB)), f.Close()))
			_, log := s.logOf("/f", 1)
			check(s.t, s.KillMaster(s.ctx))
			s.shutDown(0, 1, 2)
			for _, d := range s.disks {
				check(s.t, d.Remove(log))
			}
			check(s.t, s.StartMaster(s.ctx))
			s.starts(s.ctx, s.t, 0, 1, 2)
		}, slices.Concat(data, make([]byte, dfs.MiB-len(data)))},
		"a machine never returns": {func(s *blackoutSite) {
			s.put("/f", data, 0)
			s.cutPower()
			s.starts(s.ctx, s.t, 0, 1)
			time.Sleep(2 * time.Minute)
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			withBlackoutSite(t, func(s *blackoutSite) {
				test.lose(s)
				time.Sleep(10 * time.Second)
				if found := broken(s.ctx, s.t, s.c); len(found) != 1 || !found[0].Left.Revertible {
					s.t.Errorf("fsck says %+v", found)
				}
				if got, err := s.c.ReadFile(s.ctx, "/f"); err == nil {
					s.t.Errorf("a read returns %d bytes", len(got))
				}
				check(s.t, second(s.c.Admin().RevertFile(s.ctx, "/f", client.RevertOptions{})))
				s.wantUsable(test.want)
			})
		})
	}
}

// The last machine may have the data, so the others wait for it, also across leaders.
func TestLateReturnFromBlackout(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		data := pattern(20_000, 1)
		s.put("/f", data, 0)
		s.put("/kept", data, 0)
		s.writeBack("/kept", 0, 2)
		s.cutPower()
		s.starts(s.ctx, s.t, 0, 1)
		time.Sleep(2 * time.Minute)
		check(s.t, errors.Join(s.KillMaster(s.ctx), s.StartMaster(s.ctx)))
		s.starts(s.ctx, s.t, 2)
		time.Sleep(10 * time.Second)
		wantContent(s.ctx, s.t, s.c, "/kept", data)
		s.wantUsable(nil)
	})
}

// A program that starts before the chunkservers must not see the length that is about to be cut.
func TestCallsWaitForRecoveryFromBlackout(t *testing.T) {
	for name, look := range map[string]func(*blackoutSite) (string, error){
		"stat": func(*blackoutSite) (string, error) { return "/f", nil },
		"snapshot": func(s *blackoutSite) (string, error) {
			return "/.snapshot/s/f", second(s.c.CreateSnapshot(s.ctx, "/", "s"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBlackoutSite(t, func(s *blackoutSite) {
				s.put("/f", pattern(20_000, 1), 0)
				s.cutPower()
				s.starts(s.ctx, s.t, 0, 1)
				started := make(chan error)
				time.AfterFunc(10*time.Second, func() { started <- s.StartChunkserver(s.ctx, 2) })
				path, err := look(s)
				check(s.t, err)
				if info, err := s.c.Stat(s.ctx, path); err != nil || info.Size() != 0 {
					s.t.Errorf("stat returns %+v, %v", info, err)
				}
				check(s.t, <-started)
			})
		})
	}
}

func TestSnapshotOutlastsABlackout(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		data := pattern(20_000, 1)
		for _, path := range []string{"/f", "/emptied"} {
			s.put(path, data, 0)
		}
		check(s.t, second(s.c.CreateSnapshot(s.ctx, "/", "s")))
		for _, path := range []string{"/f", "/emptied"} {
			s.put(path, data, 10_000)
		}
		check(s.t, s.c.Truncate(s.ctx, "/emptied", 0))
		s.blackout()
		s.wantUsable(data)
		wantContent(s.ctx, s.t, s.c, "/.snapshot/s/f", data)
		wantContent(s.ctx, s.t, s.c, "/.snapshot/s/emptied", data)
	})
}

func TestWriterOutlivesABlackout(t *testing.T) {
	data, old := pattern(20_000, 1), pattern(20_000, 2)
	for name, test := range map[string]func(*blackoutSite, *client.File) error{
		"sync": func(s *blackoutSite, f *client.File) error { s.blackout(); return f.Sync(s.ctx) },
		"sync after a record": func(s *blackoutSite, f *client.File) error {
			check(s.t, f.LowLevel().Record(s.ctx, time.Now))
			s.blackout()
			time.Sleep(10 * time.Second)
			return f.Sync(s.ctx)
		},
		"write and close": func(s *blackoutSite, f *client.File) error {
			s.blackout()
			return errors.Join(second(f.WriteAt(data, int64(len(data)))), f.Close())
		},
		"rename": func(s *blackoutSite, f *client.File) error {
			check(s.t, f.Close())
			s.blackout()
			return s.c.Rename(s.ctx, "/new", "/f")
		},
		"close and rename": func(s *blackoutSite, f *client.File) error {
			s.blackout()
			wantEIO(s.t, "the close", f.Close())
			return s.c.Rename(s.ctx, "/new", "/f")
		},
		"close after another client's write": func(s *blackoutSite, f *client.File) error {
			check(s.t, errors.Join(f.Sync(s.ctx), second(f.WriteAt(old, 0))))
			s.blackout()
			s.c = s.dial(s.ctx, s.t)
			s.put("/new", data[:10], 0)
			return f.Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBlackoutSite(t, func(s *blackoutSite) {
				s.putSynced("/f", old)
				wantEIO(s.t, name, test(s, s.open("/new", data, 0)))
				check(s.t, second(s.dial(s.ctx, s.t).ReadFile(s.ctx, "/new")))
				s.wantUsable(old)
			})
		})
	}
}

// A file that stays open keeps its mark. Bytes on their way to a later chunk's predecessor used to
// count as lost in the earlier power failure.
func TestAppendsAfterABlackout(t *testing.T) {
	withBlackoutSite(t, func(s *blackoutSite) {
		data := pattern(2*dfs.MiB, 1)
		f := s.open("/f", data[:20_000], 0)
		check(s.t, f.Sync(s.ctx))
		s.blackout()
		for i := range s.disks {
			s.Net.SetRate(ChunkserverHost(i), dfs.MiB/2)
		}
		check(s.t, errors.Join(second(f.WriteAt(data, 0)), f.Sync(s.ctx), f.Close()))
		s.wantUsable(data)
	})
}

// The close names writes that the snapshot never had, and their loss used to destroy it.
func TestLateCloseSparesASnapshot(t *testing.T) {
	for _, removes := range []bool{false, true} {
		withBlackoutSite(t, func(s *blackoutSite) {
			data := pattern(20_000, 1)
			s.putSynced("/f", data)
			f := s.open("/f", data, 10_000)
			s.blackout()
			check(s.t, second(s.dial(s.ctx, s.t).CreateSnapshot(s.ctx, "/", "s")))
			if wantEIO(s.t, "the close", f.Close()); removes {
				check(s.t, s.c.Remove(s.ctx, "/f"))
			}
			time.Sleep(time.Minute)
			wantContent(s.ctx, s.t, s.c, "/.snapshot/s/f", data)
		})
	}
}
