package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master"
)

// threeMasters runs a scenario on a cluster of which any one master may die.
func threeMasters(t *testing.T, cfg Config, scenario func(ctx context.Context, t *testing.T, cl *Cluster)) {
	t.Helper()
	cfg.MasterCount = 3
	forWeeks(t, cfg, scenario)
}

// TestLeaderDies repeatedly kills the leader while a program creates and reads files. Each master
// returns before the next one dies.
func TestLeaderDies(t *testing.T) {
	for _, certificates := range []bool{false, true} {
		t.Run(fmt.Sprint("certificates ", certificates), func(t *testing.T) { leaderDies(t, Config{Chunkservers: 3, Certificates: certificates}) })
	}
}

func leaderDies(t *testing.T, cfg Config) {
	threeMasters(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for i := range 6 {
			path := fmt.Sprint("/f", i)
			mustWriteFile(ctx, t, c, path, pattern(dfs.MiB, uint64(i)))
			leads := cl.leader()
			if leads < 0 {
				t.Fatal("no master leads")
			}
			cl.killMaster(leads)
			began := time.Now()
			check(t, c.Mkdir(ctx, fmt.Sprint("/d", i), 0o755))
			t.Logf("master %d killed: the next name after %v", leads, time.Since(began))
			for j := range i + 1 {
				wantContent(ctx, t, c, fmt.Sprint("/f", j), pattern(dfs.MiB, uint64(j)))
			}
			check(t, cl.startMaster(ctx, leads))
			time.Sleep(2 * time.Second)
		}
	})
}

// TestLeaderAndChunkserverDie: the leader dies together with a chunkserver that does not return.
// The next leader repairs that server's replicas and no others.
func TestLeaderAndChunkserverDie(t *testing.T) {
	suite.Long(t)
	threeMasters(t, Config{Chunkservers: 5}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for i := range 20 {
			mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), pattern(dfs.MiB, uint64(i)))
		}
		time.Sleep(10 * time.Second)
		gone := member(ctx, t, cl, "/f0", 0)
		cl.killMaster(cl.leader())
		cl.kills(ctx, t, gone)
		time.Sleep(30 * time.Second)
		if r := awaitIdle(t, c, 0); r.RepairsRunning > 0 || r.Missing > 0 {
			t.Errorf("half a minute later %d copies are made, and %d chunks count as missing", r.RepairsRunning, r.Missing)
		}
		if r := awaitIdle(t, c, 3*time.Minute); r.UnderReplicated > 0 {
			t.Errorf("%d chunks lack replicas", r.UnderReplicated)
		}
		for i := range 20 {
			wantContent(ctx, t, c, fmt.Sprint("/f", i), pattern(dfs.MiB, uint64(i)))
		}
	})
}

// TestTwoMastersComeBack: all three masters are down, and two return. The third then starts with an
// empty disk, and does not found a new cluster.
func TestTwoMastersComeBack(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		for i := range 3 {
			cl.killMaster(i)
		}
		time.Sleep(time.Minute)
		for _, i := range []int{2, 1} {
			check(t, cl.startMaster(ctx, i))
			time.Sleep(5 * time.Second)
		}
		wantContent(ctx, t, c, "/f", now)
		check(t, c.Mkdir(ctx, "/d", 0o755))

		dir := filepath.Join(cl.cfg.Dir, "master-1")
		cl.killMaster(1)
		check(t, os.Rename(dir, dir+"-lost"))
		if err := cl.startMaster(ctx, 1); err == nil || !strings.Contains(err.Error(), "not mounted") {
			t.Errorf("a master without its disk: %v", err)
		}
		check(t, os.Rename(dir+"-lost", dir))
		check(t, cl.startMaster(ctx, 1))
		check(t, c.Mkdir(ctx, "/e", 0o755))
	})
}

// TestAllStatesLost: every master has lost its state, as when all lose power before any has synced
// it. They must find one another to apply their logs.
func TestAllStatesLost(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		for i := range 3 {
			cl.killMaster(i)
			check(t, os.RemoveAll(filepath.Join(cl.masterDir(i), "state")))
		}
		check(t, cl.startMasters(ctx))
		wantContent(ctx, t, c, "/f", now)
	})
}

// TestClusterGrows grows one master to three while a program creates files, and kills the first
// master right after the program vanishes. Every closed file survives, including those closed
// before the other masters could form a quorum.
func TestClusterGrows(t *testing.T) {
	suite.Long(t)
	growing := func(i int64) []byte {
		if i%50 == 49 {
			return pattern(dfs.MiB, uint64(i))
		}
		return pattern(int(1+i*777%9000), uint64(i))
	}
	for seed := range suite.SeedRange(t, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			cfg := Config{Chunkservers: 3, MasterCount: 3, firstMasterOnly: true, Client: func(c *client.Config) { c.CacheNames = true }}
			cfg.Faults = func(_ context.Context, _, method string) rpc.Fault {
				if strings.HasPrefix(method, "/dfs.v1.Master/") { // so that directory operations are still in flight when close returns
					return rpc.Fault{Delay: time.Millisecond}
				}
				return rpc.Fault{}
			}
			forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
				c, host, err := cl.clientAndHost(ctx, "writer")
				check(t, err)
				defer c.Close()
				nodes := c.Inodes()
				time.Sleep(time.Second) // until the client trusts its caches
				home, err := nodes.Make(ctx, nobody, dfs.RootInode, []byte("home"), client.NewNode{Mode: 0o040755})
				check(t, err)
				var made atomic.Int64
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					for i := 0; ; i++ { // as programs on a mount do
						f, _, err := nodes.CreateFile(ctx, nobody, home.Inode, []byte(fmt.Sprint(i)), 0o644, true, false)
						if err != nil {
							return
						}
						if _, err := f.LowLevel().WriteBackAt(growing(int64(i)), 0); err != nil {
							return
						}
						if f.LowLevel().Record(ctx, time.Now) != nil {
							return
						}
						made.Store(int64(i + 1))
						time.Sleep(10 * time.Millisecond)
					}
				}()
				for i := 1; i < 3; i++ {
					check(t, cl.startMaster(ctx, i))
				}
				time.Sleep(time.Duration(1000+3000*(seed%5)) * time.Millisecond)
				for i := 1; i < 3; i++ { // from now on, nothing may depend on state that only the leader has
					cl.Net.Cut(masterHost(0), masterHost(i))
				}
				time.Sleep(300 * time.Millisecond)
				n := made.Load()
				cl.killMaster(0)
				for i := 1; i < 3; i++ {
					cl.Net.Heal(masterHost(0), masterHost(i))
				}
				cl.Net.Kill(host)
				go c.Close()
				<-ended
				if time.Sleep(5 * time.Second); cl.leader() < 0 { // the others had no votes yet, or one of them
					check(t, cl.startMaster(ctx, 0))
				}
				reader := cl.dial(ctx, t)
				for i := range n {
					wantContent(ctx, t, reader, fmt.Sprint("/home/", i), growing(i))
				}
				t.Logf("%d files", n)
			})
		})
	}
}

// TestLeaderFreezes repeatedly freezes the leader's machine while a program writes to an open file.
// The other masters take over within seconds, and the old leader's stale state is ignored when it
// resumes.
func TestLeaderFreezes(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		f, err := c.Create(ctx, "/open", 0o644)
		check(t, err)
		var want []byte
		for i := range 6 {
			time.Sleep(5 * time.Second)
			leads := cl.leader()
			cl.Net.Pause(masterHost(leads))
			began := time.Now()
			part := pattern(100*dfs.KiB, uint64(i))
			_, err := f.WriteAt(part, int64(len(want)))
			check(t, err)
			want = append(want, part...)
			wrote := time.Since(began)
			check(t, c.Mkdir(ctx, fmt.Sprint("/d", i), 0o755))
			named := time.Since(began)
			mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), part)
			t.Logf("master %d frozen: a write took %v, the next name came after %v, a new file after %v", leads, wrote, named, time.Since(began))
			if named > 8*time.Second {
				t.Error("that is too long")
			}
			cl.Net.Resume(masterHost(leads))
			wantContent(ctx, t, c, fmt.Sprint("/f", i), part)
		}
		check(t, f.Close())
		wantContent(ctx, t, c, "/open", want)
	})
}

// TestFollowerRedirects: a program that knows only one master finds the leader.
func TestFollowerRedirects(t *testing.T) {
	oneKnown := func(c *client.Config) { c.Masters = c.Masters[:1] }
	threeMasters(t, Config{Chunkservers: 3, Client: oneKnown}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		for cl.leader() == 0 {
			if err := c.Admin().TransferLeadership(ctx, ""); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
		}
		wantContent(ctx, t, cl.dial(ctx, t), "/f", now)
	})
}

// TestRemovedMasterEnds: a master that was removed while it was down reports that, and exits.
func TestRemovedMasterEnds(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		gone := (cl.leader() + 1) % 3
		addr := cl.masters[gone].addr
		cl.killMaster(gone)
		time.Sleep(5 * time.Second)
		if err := c.Admin().RemoveMaster(ctx, addr, client.RemoveMasterOptions{}); err != nil {
			t.Fatal(err)
		}
		check(t, cl.startMaster(ctx, gone))
		select {
		case <-cl.masters[gone].running.Failed():
			wantErr(t, "a master that was removed", cl.masters[gone].running.Err(), dfserr.ErrServerConflict, "was removed")
		case <-time.After(time.Minute):
			t.Error("it goes on")
		}
		check(t, c.Mkdir(ctx, "/d", 0o755))
	})
}

// TestRestoredFromThree: one master is restored from the backup of a group of three. The other two
// are no longer members, and two new ones join.
func TestRestoredFromThree(t *testing.T) {
	suite.Long(t)
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		time.Sleep(time.Minute)
		file := filepath.Join(t.TempDir(), "backup")
		takeBackup(ctx, t, cl, file)
		for i := range 3 {
			cl.killMaster(i)
		}
		dir := filepath.Join(cl.cfg.Dir, "master")
		for _, old := range []string{dir, dir + "-1", dir + "-2"} {
			check(t, os.Rename(old, old+"-lost"))
		}
		_, err := master.Restore(ctx, master.RestoreConfig{Dir: dir, File: file})
		check(t, err)
		check(t, cl.startMaster(ctx, 0))
		wantContent(ctx, t, c, "/f", now)
		if all, err := c.Admin().Masters(ctx); err != nil || len(all) != 1 {
			t.Errorf("masters: %+v, %v", all, err)
		}
		check(t, errors.Join(cl.emptyMaster(1), cl.emptyMaster(2)))
		check(t, cl.startMasters(ctx))
		cl.killMaster(0)
		check(t, c.Mkdir(ctx, "/d", 0o755))
	})
}

// TestMastersRestarted restarts joining masters while they catch up, then all three in quick
// succession, as a script would, and finally one at a new address.
func TestMastersRestarted(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 3, firstMasterOnly: true}
	threeMasters(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		for i := range 50 {
			mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), pattern(4000, uint64(i)))
		}
		for i := 1; i < 3; i++ {
			for _, after := range []time.Duration{0, time.Millisecond, 30 * time.Millisecond, 300 * time.Millisecond, 2 * time.Second} {
				check(t, cl.startMaster(ctx, i))
				time.Sleep(after)
				cl.killMaster(i)
			}
		}
		cl.cfg.firstMasterOnly = false
		check(t, cl.startMasters(ctx))
		for range 3 {
			for i := range 3 {
				cl.killMaster(i)
				check(t, cl.startMaster(ctx, i))
			}
			check(t, c.WriteFile(ctx, "/last", now, 0o644))
		}
		moved := (cl.leader() + 1) % 3
		cl.killMaster(moved)
		cl.masters[moved].addr = fmt.Sprintf("%s:7500", masterHost(moved))
		check(t, cl.startMaster(ctx, moved))
		time.Sleep(5 * time.Second)
		cl.killMaster(cl.leader())
		check(t, c.Mkdir(ctx, "/d", 0o755))
		all, err := c.Admin().Masters(ctx)
		check(t, err)
		if !slices.ContainsFunc(all, func(m client.MasterInfo) bool { return m.Addr == cl.masters[moved].addr }) {
			t.Errorf("nobody knows where master %d is now: %+v", moved, all)
		}
		for i := range 50 {
			wantContent(ctx, t, c, fmt.Sprint("/f", i), pattern(4000, uint64(i)))
		}
	})
}

// TestOldImageOfAMaster: one master's disk is reverted to an image that is a minute old. It catches
// up, and later acknowledged changes survive even if the leader then dies.
func TestOldImageOfAMaster(t *testing.T) {
	suite.Long(t)
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/before", now)
		one := (cl.leader() + 1) % 3
		dir := cl.masterDir(one)
		image := filepath.Join(t.TempDir(), "image")
		cl.killMaster(one)
		check(t, os.CopyFS(image, os.DirFS(dir)))
		check(t, cl.startMaster(ctx, one))
		for i := range 60 {
			mustWriteFile(ctx, t, c, fmt.Sprint("/f", i), pattern(4000, uint64(i)))
			time.Sleep(time.Second)
		}
		cl.killMaster(one)
		check(t, os.RemoveAll(dir))
		check(t, os.CopyFS(dir, os.DirFS(image)))
		check(t, cl.startMaster(ctx, one))
		time.Sleep(10 * time.Second)
		for range 3 {
			leads := cl.leader()
			cl.killMaster(leads)
			check(t, c.Mkdir(ctx, fmt.Sprint("/d", time.Now().UnixNano()), 0o755))
			for i := range 60 {
				wantContent(ctx, t, c, fmt.Sprint("/f", i), pattern(4000, uint64(i)))
			}
			check(t, cl.startMaster(ctx, leads))
			time.Sleep(5 * time.Second)
		}
	})
}

// TestForeignMaster: without certificates, a master of another cluster may take the address of a
// master that is down. Programs that know that address do not mistake it for their own.
func TestForeignMaster(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 3, Client: func(c *client.Config) { c.Masters = c.Masters[1:2] }}
	threeMasters(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		time.Sleep(5 * time.Second)
		cl.killMaster(0)
		for i := range cl.Chunkservers() { // a new master ends when it meets chunkservers with data
			cl.Net.Cut(masterHost(0), ChunkserverHost(i))
		}
		other, err := master.New(master.Config{Dir: t.TempDir(), Listen: cl.masters[0].addr, Network: cl.network(masterHost(0)), Ballast: -1, MinFree: 1})
		check(t, err)
		check(t, other.Start(ctx))
		defer func() { check(t, other.Close()) }()
		for i := range 6 {
			time.Sleep(5 * time.Second)
			if i%2 == 0 {
				leads := cl.leader()
				cl.Net.Pause(masterHost(leads))
				time.AfterFunc(3*time.Second, func() { cl.Net.Resume(masterHost(leads)) })
			} else {
				check(t, unlessRefused(c.Admin().TransferLeadership(ctx, "")))
			}
			for j, c := range []*client.Client{c, cl.dial(ctx, t)} {
				wantContent(ctx, t, c, "/f", now)
				check(t, c.Mkdir(ctx, fmt.Sprintf("/d%d-%d", i, j), 0o755))
			}
		}
	})
}

// TestDeposedLeaderGrantsNoServingLease: the leader's clock runs so slowly that it still believes
// that it leads after the partitioned followers have elected a new leader. A chunkserver that
// reaches only the old leader must stop serving reads once the new leader may act, because they
// could be stale.
func TestDeposedLeaderGrantsNoServingLease(t *testing.T) {
	slow := false
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) {
		if first := len(c.Masters) == 0; slow && first {
			c.Heartbeat = 25 * time.Second
		} else if slow {
			c.Heartbeat = 5 * time.Second
		}
	}}
	threeMasters(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		slow = true
		for i := range 3 {
			cl.killMaster(i)
		}
		for i := range 3 {
			check(t, cl.startMaster(ctx, i))
		}
		for cl.leader() < 0 {
			time.Sleep(time.Second)
		}
		if cl.leader() != 0 {
			check(t, unlessRefused(cl.dial(ctx, t).Admin().TransferLeadership(ctx, cl.Masters()[0])))
		}
		time.Sleep(time.Minute)
		serving := func() bool { return cl.servers[0].Figures().Serving }
		first := cl.masters[0].running
		if !first.Leads() || !serving() {
			t.Fatal("the slow master does not lead, or nobody serves")
		}
		for i := range 2 {
			cl.Net.Cut(masterHost(0), masterHost(1+i))
			cl.Net.Cut(ChunkserverHost(0), masterHost(1+i))
		}
		for !cl.masters[1].running.Leads() && !cl.masters[2].running.Leads() {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(dfs.LongestServingLease) // for which the new leader waits, too
		if !first.Leads() || serving() {
			t.Errorf("takes itself for the leader: %v, and lets a chunkserver serve: %v", first.Leads(), serving())
		}
	})
}
