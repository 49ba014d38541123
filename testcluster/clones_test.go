package testcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master"
)

// Clones of masters beside their original. All waiting is in virtual time.

// cloneHost is the number of the first clone's machine.
const cloneHost = 3

func cloneAddr(i int) string { return masterHost(cloneHost+i) + ":7400" }

// cloneMasters copies the directories of all masters while they are stopped.
func cloneMasters(ctx context.Context, t *testing.T, cl *Cluster) (dirs []string) {
	t.Helper()
	time.Sleep(5 * time.Second)
	for i := range cl.Masters() {
		cl.killMaster(i)
	}
	for i := range cl.Masters() {
		dirs = append(dirs, filepath.Join(t.TempDir(), "clone"))
		check(t, errors.Join(os.CopyFS(dirs[i], os.DirFS(cl.masterDir(i))), cl.startMaster(ctx, i)))
	}
	time.Sleep(5 * time.Second)
	return dirs
}

// startClone starts the clone of master i, configured with only the other clones' addresses.
func startClone(ctx context.Context, t *testing.T, cl *Cluster, i int, dir string, d dfs.Deployment) (*master.Master, error) {
	t.Helper()
	m, err := master.New(master.Config{
		Dir: dir, Listen: cloneAddr(i), Masters: []string{cloneAddr(0), cloneAddr(1), cloneAddr(2)}, Deployment: d,
		Network: cl.network(masterHost(cloneHost + i)), Logger: cl.cfg.Logger.Named(fmt.Sprint("clone-", i)), Ballast: -1,
	})
	check(t, err)
	t.Cleanup(m.Kill)
	return m, m.Start(ctx)
}

// Two or three clones used to elect a leader, which then truncated the original's log.
func TestClonesElectNoLeader(t *testing.T) {
	suite.Long(t)
	for _, first := range []int{0, 1} {
		t.Run(fmt.Sprint(3-first, " clones"), func(t *testing.T) {
			threeMasters(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
				dirs := cloneMasters(ctx, t, cl)
				var clones []*master.Master
				for i := first; i < 3; i++ {
					m, err := startClone(ctx, t, cl, i, dirs[i], "")
					check(t, err)
					clones = append(clones, m)
				}
				for range 300 {
					time.Sleep(100 * time.Millisecond)
					for _, m := range clones {
						if m.Leads() {
							t.Fatal("a clone leads")
						}
					}
				}
				for _, m := range clones {
					wantEnd(t, m, "dfs relocate")
					m.Kill()
				}

				// A service manager starts a clone again, just when its original is down.
				cl.killMaster(2)
				if _, err := startClone(ctx, t, cl, 2, dirs[2], ""); !errors.Is(err, dfserr.ErrServerConflict) {
					t.Errorf("a refused clone has started: %v", err)
				}
				wantVoters(ctx, t, cl.dial(ctx, t), cl.Masters()...)
			})
		})
	}
}

// The last master of the original must not take two clones for its peers that have moved.
func TestTwoMovesNeedARelocation(t *testing.T) {
	suite.Long(t)
	threeMasters(t, Config{Chunkservers: 1}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		dirs := cloneMasters(ctx, t, cl)
		cl.killMaster(1)
		cl.killMaster(2)
		time.Sleep(time.Minute)
		clones := []*master.Master{startBeside(ctx, t, cl, cloneHost+1, dirs[1]), startBeside(ctx, t, cl, cloneHost+2, dirs[2])}
		for _, m := range clones {
			wantEnd(t, m, "both have new addresses")
		}
		if cl.leader() >= 0 {
			t.Error("the original has elected a leader with a clone")
		}
	})
}

// Relocated clones are a cluster of their own, which knows no address of the original.
func TestRelocatedClones(t *testing.T) {
	suite.Long(t)
	threeMasters(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		original := cl.dial(ctx, t)
		mustWriteFile(ctx, t, original, "/f", pattern(dfs.MiB, 1))
		addrs := []string{cloneAddr(0), cloneAddr(1), cloneAddr(2)}
		for i, dir := range cloneMasters(ctx, t, cl)[:2] {
			_, err := startClone(ctx, t, cl, i, dir, dfs.DeploymentAt(addrs))
			check(t, err)
		}
		c, err := client.Dial(ctx, client.Config{Caller: &client.Caller{}, Masters: addrs[:1], Network: cl.network(ClientHost(9)), DialTimeout: time.Minute})
		check(t, err)
		defer c.Close()
		for i := range 100 { // the clones' log outgrows the original's
			check(t, c.Mkdir(ctx, fmt.Sprint("/clone", i), 0o755))
		}
		cannotOverwrite(ctx, t, c)
		for i := range 2 {
			leadFrom(ctx, t, cl, original, i)
			time.Sleep(10 * time.Second)
		}
		wantVoters(ctx, t, original, cl.Masters()...)
		wantContent(ctx, t, original, "/f", pattern(dfs.MiB, 1))
		if _, err := original.Stat(ctx, "/clone0"); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the original has a name of the clones: %v", err)
		}
	})
}

// The clone of a single master needs no command, but must not send its clients to the original's
// chunkservers.
func TestCloneOfASingleMaster(t *testing.T) {
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		original := cl.dial(ctx, t)
		mustWriteFile(ctx, t, original, "/f", pattern(dfs.MiB, 1))
		time.Sleep(2 * dfs.SyncInterval) // the clone could not even open an unsynced file
		_, err := startClone(ctx, t, cl, 0, cloneMasters(ctx, t, cl)[0], "")
		check(t, err)
		c, err := client.Dial(ctx, client.Config{Caller: &client.Caller{}, Masters: []string{cloneAddr(0)}, Network: cl.network(ClientHost(9))})
		check(t, err)
		defer c.Close()
		cannotOverwrite(ctx, t, c)
		wantContent(ctx, t, original, "/f", pattern(dfs.MiB, 1))
	})
}

// cannotOverwrite tries to change /f through a clone that has no chunkservers of its own.
func cannotOverwrite(ctx context.Context, t *testing.T, c *client.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, 45*time.Second)
	defer cancel()
	f, err := c.OpenFile(ctx, "/f", os.O_RDWR, 0)
	check(t, err)
	_, err = f.WriteAt([]byte(strings.Repeat("clone", 2000)), 0)
	if errors.Join(err, f.Sync(ctx), f.Close()) == nil {
		t.Error("a client of the clone has written to the original's chunkservers")
	}
}
