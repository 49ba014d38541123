package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master"
	"dfs/master/backup"
	"dfs/master/restore"
	dfsv1 "dfs/proto/dfs/v1"
)

// Masters that are replaced, moved, copied and salvaged.

// wantEnd waits until a master has exited by itself for the given reason.
func wantEnd(t *testing.T, m *master.Master, words string) {
	t.Helper()
	select {
	case <-m.Failed():
		if text := m.Err().Error(); !strings.Contains(text, words) || strings.Contains(text, "another chunkserver") {
			t.Errorf("it ends with %q, want %q", m.Err(), words)
		}
	case <-time.After(time.Minute):
		t.Errorf("it goes on, and should say %q", words)
	}
}

// wantVoters checks the addresses of all masters, each of which must have a vote.
func wantVoters(ctx context.Context, t *testing.T, c *client.Client, want ...string) {
	t.Helper()
	all, err := c.Admin().Masters(ctx)
	check(t, err)
	if len(all) != len(want) || slices.ContainsFunc(all, func(m client.MasterInfo) bool { return !m.Votes || !slices.Contains(want, m.Addr) }) {
		t.Errorf("masters are %+v, want voters at %v", all, want)
	}
}

// startBeside starts a master on a host outside the cluster.
func startBeside(ctx context.Context, t *testing.T, cl *Cluster, host int, dir string) *master.Master {
	t.Helper()
	m, err := master.New(master.Config{
		Dir: dir, Listen: masterHost(host) + ":7400", Masters: cl.Masters(), Network: cl.network(masterHost(host)), Logger: cl.cfg.Logger.Named("beside"), Ballast: -1,
	})
	check(t, err)
	check(t, m.Start(ctx))
	t.Cleanup(m.Kill)
	return m
}

// TestMasterReplaced: a fourth master first catches up, and then gets the vote of a dead one. A
// master that joins at a dead one's address replaces it automatically.
func TestMasterReplaced(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		cl.killMaster(0)
		check(t, cl.emptyMaster(0))
		check(t, cl.startMaster(ctx, 0))
		time.Sleep(10 * time.Second)
		addrs := cl.Masters()
		wantVoters(ctx, t, c, addrs...)

		cl.killMaster(1)
		if err := c.Admin().RemoveMaster(ctx, addrs[1], client.RemoveMasterOptions{Replace: true}); !isRefusal(err, "token master") {
			t.Errorf("replaced by nobody: %v", err)
		}
		var more []*master.Master
		for host := 3; host < 5; host++ {
			dir := t.TempDir()
			check(t, master.Join(dir, cl.cluster, 0))
			more = append(more, startBeside(ctx, t, cl, host, dir))
			time.Sleep(5 * time.Second)
		}
		wantEnd(t, more[1], "already has 4 masters")
		if err := c.Admin().RemoveMaster(ctx, addrs[1], client.RemoveMasterOptions{Replace: true}); err != nil {
			t.Fatal(err)
		}
		wantVoters(ctx, t, c, addrs[0], addrs[2], more[0].Addr())
		cl.killMaster(2)
		check(t, c.Mkdir(ctx, "/d", 0o755))
		wantContent(ctx, t, c, "/f", now)
	})
}

// TestGroupShrinks: running masters exit when they are removed, and the last one continues as the
// single voter.
func TestGroupShrinks(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		time.Sleep(5 * time.Second)
		stays := cl.leader()
		for _, i := range []int{(stays + 1) % 3, (stays + 2) % 3} {
			if err := c.Admin().RemoveMaster(ctx, cl.Masters()[i], client.RemoveMasterOptions{}); err != nil {
				t.Fatal(err)
			}
			wantEnd(t, cl.runningMaster(i), "was removed")
			cl.killMaster(i)
		}
		cl.killMaster(stays)
		check(t, cl.startMaster(ctx, stays))
		wantVoters(ctx, t, c, cl.Masters()[stays])
		wantContent(ctx, t, c, "/f", now)
	})
}

// TestMovedWithoutALeader: a master returns at a new address while a second one is dead, so that
// there is no leader to record the address.
func TestMovedWithoutALeader(t *testing.T) {
	moved := false
	cfg := Config{Chunkservers: 3, Master: func(c *master.Config) {
		if moved {
			c.RaftListen = masterHost(1) + ":7501"
		}
	}}
	threeMasters(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		cl.killMaster(1)
		mustWriteFile(ctx, t, c, "/f", now)
		cl.killMaster(2)
		moved = true
		check(t, cl.startMaster(ctx, 1))
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		check(t, c.Mkdir(ctx, "/d", 0o755))
		wantContent(ctx, t, c, "/f", now)
	})
}

// TestCopiedMaster: the directory of a master is copied to another machine while all are off, and
// all four start together. The copy gets no vote, and ends.
func TestCopiedMaster(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		time.Sleep(5 * time.Second)
		for i := range 3 {
			cl.killMaster(i)
		}
		dir := filepath.Join(t.TempDir(), "copy")
		check(t, os.CopyFS(dir, os.DirFS(cl.masterDir(1))))
		copied := startBeside(ctx, t, cl, 3, dir)
		time.Sleep(400 * time.Millisecond) // so that it campaigns first
		for i := range 3 {
			check(t, cl.startMaster(ctx, i))
		}
		for copied.Err() == nil && ctx.Err() == nil {
			if time.Sleep(10 * time.Millisecond); copied.Leads() {
				t.Fatal("the copy leads")
			}
		}
		wantEnd(t, copied, "copied")
		wantVoters(ctx, t, c, cl.Masters()...)
	})
}

// TestImageFromBeforeTheOthers: the first master is reverted to an image from when it was the only
// voter, and would lead by itself. No server follows it, and it exits permanently as soon as
// another master calls it.
func TestImageFromBeforeTheOthers(t *testing.T) {
	suite.Long(t)
	for _, masters := range []int{1, 2} {
		t.Run(fmt.Sprint(masters, " in the image"), func(t *testing.T) { imageFromBefore(t, masters) })
	}
}

func imageFromBefore(t *testing.T, masters int) {
	threeMasters(t, Config{Chunkservers: 3, firstMasterOnly: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		check(t, cl.startMaster(ctx, masters-1))
		time.Sleep(3 * time.Second)
		image := filepath.Join(t.TempDir(), "image")
		cl.killMaster(0)
		check(t, os.CopyFS(image, os.DirFS(cl.masterDir(0))))
		cl.cfg.firstMasterOnly = false
		check(t, cl.startMasters(ctx))
		for i := range 20 {
			check(t, c.Mkdir(ctx, fmt.Sprint("/d", i), 0o755))
		}
		time.Sleep(time.Minute)
		cl.killMaster(0)
		for i := range cl.Chunkservers() { // they would also reveal that it is stale
			cl.Net.Cut(masterHost(0), ChunkserverHost(i))
		}
		time.Sleep(5 * time.Second)
		check(t, errors.Join(os.RemoveAll(cl.masterDir(0)), os.CopyFS(cl.masterDir(0), os.DirFS(image))))
		if err := cl.startMaster(ctx, 0); err == nil {
			wantEnd(t, cl.runningMaster(0), "old copy")
			cl.killMaster(0)
		}
		if err := cl.startMaster(ctx, 0); err == nil || !strings.Contains(err.Error(), "old copy") {
			t.Errorf("its next start: %v", err)
		}
		wantErr(t, "the last name", c.Mkdir(ctx, "/d19", 0o755), fs.ErrExist)
		check(t, errors.Join(cl.runningMaster(1).Err(), cl.runningMaster(2).Err()))
	})
}

// TestSalvageOfAFollower: a backup salvaged from a follower includes entries that are only in its
// log.
func TestSalvageOfAFollower(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		mustWriteFile(ctx, t, c, "/f", now)
		leads := cl.leader()
		last := (leads + 1) % 3
		cl.killMaster((leads + 2) % 3)
		check(t, c.WriteFile(ctx, "/small", []byte("small"), 0o644))
		check(t, c.Mkdir(ctx, "/last", 0o755))
		cl.killMaster(leads) // before the follower learns that this is committed
		cl.killMaster(last)
		for _, lose := range []string{"nothing", "state"} {
			check(t, os.RemoveAll(filepath.Join(cl.masterDir(last), lose)))
			var text bytes.Buffer
			if lacks, err := restore.Salvage(ctx, cl.masterDir(last), t.TempDir(), "test", restore.Recipients{}, &text); lacks != nil || err != nil {
				t.Fatalf("without its %s: %v, %v", lose, lacks, err)
			}
			file, err := backup.Open(bytes.NewReader(text.Bytes()), int64(text.Len()))
			check(t, err)
			state, err := io.ReadAll(file.State())
			if check(t, err); !bytes.Contains(state, []byte("last")) {
				t.Errorf("without its %s: the last name is not in the backup", lose)
			}
			check(t, os.WriteFile(filepath.Join(cl.cfg.Dir, "backup"), text.Bytes(), 0o600))
		}
		check(t, os.RemoveAll(cl.masterDir(0)))
		_, err := master.Restore(ctx, master.RestoreConfig{Dir: cl.masterDir(0), File: filepath.Join(cl.cfg.Dir, "backup")})
		check(t, err)
		check(t, cl.startMaster(ctx, 0))
		wantContent(ctx, t, c, "/f", now)
		wantErr(t, "the last name", c.Mkdir(ctx, "/last", 0o755), fs.ErrExist)
	})
}

// TestOutcomeOfADeposedLeader: a leader that is deposed while a change is in flight must not answer
// that it is not the leader. Callers take that to mean that the change was not applied, and may
// repeat it in another session.
func TestOutcomeOfADeposedLeader(t *testing.T) {
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		leads := cl.leader()
		pool := rpc.NewPool(cl.network(ClientHost(0)), rpc.PoolOptions{})
		defer pool.Close()
		conn, err := pool.Get(cl.Masters()[leads])
		check(t, err)
		m := dfsv1.NewMasterClient(conn)
		session, err := m.OpenSession(ctx, &dfsv1.OpenSessionRequest{})
		check(t, err)
		for _, i := range []int{(leads + 1) % 3, (leads + 2) % 3} {
			cl.Net.CutOneWay(masterHost(i), masterHost(leads))
		}
		_, err = m.Create(ctx, &dfsv1.CreateRequest{
			Header: &dfsv1.MutationHeader{Session: session.GetSession(), Seq: 1, Caller: &dfsv1.Caller{}},
			Parent: &dfsv1.Ref{Inode: uint64(dfs.RootInode)}, Name: []byte("d"), Mode: 0o040755,
		})
		wantErr(t, "a change whose outcome is not known", err, dfserr.ErrUnavailable)
		_, err = cl.dial(ctx, t).Stat(ctx, "/d")
		check(t, err)
	})
}
