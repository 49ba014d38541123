package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
)

// Tests of power failures with unsynced data. No acknowledged write is lost as long as only one of
// a chunk's three machines fails.

// TestOneLosesPower: the machine of one of a file's replicas loses power moments after the file was
// closed, and is back soon. Later the two others are away for a while.
func TestOneLosesPower(t *testing.T) {
	for name, test := range map[string]struct {
		replica int
		master  bool // it is on the same machine
		later   time.Duration
	}{
		"the primary's, others away at once": {0, false, time.Second},
		"the primary's":                      {0, false, 5 * time.Minute},
		"the primary's and the master's":     {0, true, 10 * time.Second},
		"another one, others away at once":   {1, false, time.Second},
		"another one":                        {2, false, 5 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			disks, on := disksOf(3, vfstest.NewCrashable)
			forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				write(ctx, t, c, "/f", before, true)
				write(ctx, t, c, "/f", now, false)
				victim := member(ctx, t, cl, "/f", test.replica)
				if test.master {
					check(t, cl.KillMaster(ctx))
				}
				cl.kills(ctx, t, victim)
				disks[victim] = disks[victim].CrashKeepNothing()
				if test.master {
					check(t, cl.StartMaster(ctx))
				}
				cl.starts(ctx, t, victim)
				time.Sleep(test.later)
				keeps(ctx, t, cl, victim, "/f", now)
			})
		})
	}
}

// TestUnreportedPowerLoss: a machine loses power just after a file was closed, and the
// leader that knew of the unsynced data is gone. The replicas that have the data cannot report it
// to the next leader, or only through a lease.
func TestUnreportedPowerLoss(t *testing.T) {
	suite.Long(t)
	for name, test := range map[string]struct {
		servers, replica int
		// meanwhile is what happens once the master and the victim are off.
		meanwhile func(master, victim, killOthers, startOthers func())
	}{
		"the others are away": {3, 0, func(master, victim, killOthers, _ func()) {
			killOthers()
			master()
			victim()
		}},
		"the others are away, and it is restarted": {3, 0, func(master, victim, killOthers, _ func()) {
			killOthers()
			master()
			victim()
			time.Sleep(2 * time.Minute)
			victim()
		}},
		"the others were restarted": {3, 0, func(master, victim, killOthers, startOthers func()) {
			killOthers()
			master()
			victim()
			startOthers()
			time.Sleep(time.Minute)
		}},
		"the primary alone knows": {2, 1, func(master, victim, _, _ func()) {
			master()
			victim()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			disks, on := disksOf(test.servers, vfstest.NewCrashable)
			forWeeks(t, Config{Chunkservers: test.servers, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				f, err := c.CreateFile(ctx, "/f", os.O_RDWR, 0o644, client.CreateOptions{Replication: test.servers})
				check(t, err)
				check(t, f.Close())
				write(ctx, t, c, "/f", before, true)
				time.Sleep(time.Minute)
				write(ctx, t, c, "/f", now, false)
				victim := member(ctx, t, cl, "/f", test.replica)
				others := slices.Delete([]int{0, 1, 2}[:test.servers], victim, victim+1)
				check(t, cl.KillMaster(ctx))
				cl.kills(ctx, t, victim)
				disks[victim] = disks[victim].CrashKeepNothing()
				if test.replica > 0 { // the primary registers after the victim
					cl.Net.Cut(ChunkserverHost(others[0]), MasterHost)
				}
				test.meanwhile(
					func() { check(t, cl.StartMaster(ctx)) },
					func() { cl.kills(ctx, t, victim); cl.starts(ctx, t, victim) },
					func() { cl.kills(ctx, t, others...) },
					func() { cl.starts(ctx, t, others...) })
				cl.Net.Heal(ChunkserverHost(others[0]), MasterHost)
				time.Sleep(2 * time.Second)
				keeps(ctx, t, cl, victim, "/f", now)
			})
		})
	}
}

// TestEachLosesPowerInTurn: each machine loses power some seconds after the one before is back.
func TestEachLosesPowerInTurn(t *testing.T) {
	for _, gap := range []time.Duration{2 * time.Second, 15 * time.Second} {
		t.Run(gap.String(), func(t *testing.T) {
			disks, on := disksOf(3, vfstest.NewCrashable)
			forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				for i := range 20 {
					write(ctx, t, c, fmt.Sprint("/f", i), before, true)
					write(ctx, t, c, fmt.Sprint("/f", i), now, false)
				}
				for i := range disks {
					cl.kills(ctx, t, i)
					disks[i] = disks[i].CrashKeepNothing()
					cl.starts(ctx, t, i)
					time.Sleep(gap)
				}
				for i := range 20 {
					wantContent(ctx, t, c, fmt.Sprint("/f", i), now)
				}
			})
		})
	}
}

// TestOneStaysAwayAfterAPowerCut: all chunkservers lose power, with the master or without, and one
// does not come back. What was synced can be read at once, from the two that are there.
func TestOneStaysAwayAfterAPowerCut(t *testing.T) {
	for _, master := range []bool{false, true} {
		t.Run(fmt.Sprint("the master, too: ", master), func(t *testing.T) {
			disks, on := disksOf(3, vfstest.NewCrashable)
			forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				for i := range 12 {
					f, err := c.Create(ctx, fmt.Sprint("/f", i), 0o644)
					check(t, err)
					_, err = f.Write(now)
					check(t, errors.Join(err, f.Sync(ctx)))
					_, err = f.Write(before)
					check(t, err)
					if i%2 == 0 {
						check(t, f.Close())
					}
				}
				if master {
					check(t, cl.KillMaster(ctx))
				}
				cl.kills(ctx, t, 0, 1, 2)
				for i := range disks {
					disks[i] = disks[i].CrashKeepNothing()
				}
				if master {
					check(t, cl.StartMaster(ctx))
				}
				cl.starts(ctx, t, 1, 2)
				time.Sleep(30 * time.Second)
				for i := range 12 {
					short, cancel := context.WithTimeout(ctx, 2*time.Second)
					got, err := cl.dial(ctx, t).ReadFile(short, fmt.Sprint("/f", i))
					cancel()
					if !bytes.HasPrefix(got, now) {
						t.Errorf("/f%d: %d bytes, %v", i, len(got), err)
					}
				}
			})
		})
	}
}

// TestNewReplicasLostWithThePower: the directory entries of a new file's replicas, or only their
// bytes, were not durable when the power failed.
func TestNewReplicasLostWithThePower(t *testing.T) {
	suite.Long(t)
	for name, test := range map[string]struct{ long, names bool }{"the names": {}, "the names, made long first": {long: true}, "the bytes": {names: true}} {
		t.Run(name, func(t *testing.T) {
			disks, on := disksOf(3, vfstest.NewCrashable)
			forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				want := pattern(3*dfs.MinChunkSize-5000, 1)
				f, err := cl.dial(ctx, t).CreateFile(ctx, "/f", os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
				check(t, err)
				if test.long {
					check(t, f.Truncate(ctx, int64(len(want))))
				}
				check(t, errors.Join(inParts(f, want, false), f.Close()))
				victim := member(ctx, t, cl, "/f", 0)
				for i := range 256 {
					if test.names {
						check(t, disks[victim].SyncDir(fmt.Sprintf("chunks/%02x", i)))
					}
				}
				cl.kills(ctx, t, victim)
				disks[victim] = disks[victim].CrashKeepNothing()
				cl.starts(ctx, t, victim)
				awaitIdle(t, cl.dial(ctx, t), 20*time.Minute)
				keeps(ctx, t, cl, victim, "/f", want)
			})
		})
	}
}

// TestFewerReplicasAfterPowerLoss: a file's primary loses power after the close, and returns. When
// the file's replication is later reduced, a complete replica must be kept.
func TestFewerReplicasAfterPowerLoss(t *testing.T) {
	suite.Long(t)
	for _, want := range []int{1, 2} {
		t.Run(fmt.Sprint(want), func(t *testing.T) {
			disks, on := disksOf(3, vfstest.NewCrashable)
			forWeeks(t, Config{Chunkservers: 3, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c := cl.dial(ctx, t)
				write(ctx, t, c, "/f", before, true)
				write(ctx, t, c, "/f", now, false)
				victim := member(ctx, t, cl, "/f", 0)
				cl.kills(ctx, t, victim)
				disks[victim] = disks[victim].CrashKeepNothing()
				cl.starts(ctx, t, victim)
				check(t, c.SetReplication(ctx, "/f", want))
				time.Sleep(5 * time.Minute)
				if k, err := c.Admin().Chunks(ctx, "/f"); err != nil || len(k[0].Replicas) != want {
					t.Fatalf("%d replicas are wanted: %+v, %v", want, k, err)
				}
				keeps(ctx, t, cl, member(ctx, t, cl, "/f", want-1), "/f", now)
			})
		})
	}
}

// TestLastCopyOfUnsynced: a chunk's three machines lose power 40 s apart, so that the unsynced data
// is copied elsewhere in between. That copy is the only one left, and serves reads.
func TestLastCopyOfUnsynced(t *testing.T) {
	disks, on := disksOf(5, vfstest.NewCrashable)
	forWeeks(t, Config{Chunkservers: 5, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		time.Sleep(time.Minute)
		write(ctx, t, c, "/f", now, false)
		order := []int{member(ctx, t, cl, "/f", 0), member(ctx, t, cl, "/f", 1), member(ctx, t, cl, "/f", 2)}
		for _, i := range order {
			cl.kills(ctx, t, i)
			disks[i] = disks[i].CrashKeepNothing()
			time.Sleep(40 * time.Second)
		}
		cl.starts(ctx, t, order...)
		if r := awaitIdle(t, c, 30*time.Minute); r.UnderReplicated+r.Missing+r.Corrupt > 0 {
			t.Errorf("under-replicated %d, missing %d, corrupt %d;%s", r.UnderReplicated, r.Missing, r.Corrupt, states(ctx, t, c, "/f"))
		}
		wantContent(ctx, t, c, "/f", now)
	})
}

// TestPowerCutAfterAHoleAtTheStart: a file leaves its inode by a write beyond its first chunk. If
// that chunk were allocated, no sync would cover it, and the leader would take it for lost.
func TestPowerCutAfterAHoleAtTheStart(t *testing.T) {
	const off = dfs.MinChunkSize + 10
	files := map[string]struct {
		inline string
		flag   int
	}{
		"/write":                    {"", os.O_WRONLY},
		"/append":                   {"", os.O_WRONLY | os.O_APPEND},
		"/write after inline data":  {"head", os.O_WRONLY},
		"/append after inline data": {"head", os.O_WRONLY | os.O_APPEND},
	}
	disks, on := disksOf(1, vfstest.NewCrashable)
	forWeeks(t, Config{Chunkservers: 1, Chunkserver: on}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for name, file := range files {
			f, err := c.CreateFile(ctx, name, file.flag, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize, Replication: 1})
			check(t, err)
			_, err = f.Write([]byte(file.inline))
			check(t, err)
			if file.flag&os.O_APPEND != 0 {
				check(t, f.Truncate(ctx, off))
				_, err = f.Write(now)
			} else {
				_, err = f.WriteAt(now, off)
			}
			check(t, errors.Join(err, f.Sync(ctx), f.Close()))
		}
		cl.kills(ctx, t, 0)
		disks[0] = disks[0].CrashKeepNothing()
		cl.starts(ctx, t, 0)
		time.Sleep(time.Minute)
		for name, file := range files {
			want := append(make([]byte, off), now...)
			copy(want, file.inline)
			if got, err := cl.dial(ctx, t).ReadFile(ctx, name); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s: %d bytes, %v", name, len(got), err)
			}
		}
	})
}
