package testcluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// lateDisks is a cluster whose master is lost. Only chunkservers 1 and 2 have the end of /f, and
// chunkserver 0 has an older, shorter replica.
type lateDisks struct {
	*Cluster
	t      *testing.T
	ctx    context.Context
	want   []byte
	backup string
	disks  []vfs.FS

	onStat atomic.Pointer[func()] // runs once, before the next question about replicas
}

func withLateDisks(t *testing.T, scenario func(l *lateDisks)) {
	l := &lateDisks{want: pattern(200<<10, 1)}
	cfg := Config{Chunkservers: 3, Chunkserver: func(_ int, c *chunkserver.Config) { c.Disks[0].Unmounted = true }}
	cfg.Faults = func(_ context.Context, _, method string) rpc.Fault {
		if !strings.HasSuffix(method, "/StatReplicas") {
			return rpc.Fault{}
		}
		if event := l.onStat.Swap(nil); event != nil {
			go (*event)()
		}
		return rpc.Fault{Delay: time.Second}
	}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		l.Cluster, l.t, l.ctx, l.backup = cl, t, ctx, filepath.Join(t.TempDir(), "backup")
		l.disks = append(l.disks, cl.disks...)
		c := cl.dial(ctx, t)
		write(ctx, t, c, "/f", l.want[:100<<10], true)
		takeBackup(ctx, t, cl, l.backup)
		cl.kills(ctx, t, 0)
		write(ctx, t, c, "/f", l.want, true)
		check(t, errors.Join(c.Close(), cl.KillMaster(ctx), os.RemoveAll(cl.masterDir(0))))
		check(t, second(cl.launchChunkserver(ctx, 0)))
		scenario(l)
	})
}

// reboot restarts chunkservers 1 and 2, with their disks or on the bare mount points.
func (l *lateDisks) reboot(withDisks bool) {
	for i := 1; i <= 2; i++ {
		l.kills(l.ctx, l.t, i)
		disk := l.disks[i]
		if !withDisks {
			disk = l.bareMountPoint(i)
		}
		l.mu.Lock()
		l.Cluster.disks[i] = disk
		l.mu.Unlock()
		check(l.t, second(l.launchChunkserver(l.ctx, i)))
	}
}

// bareMountPoint returns an empty directory in which a server keeps its id, as it does with a
// certificate or a second disk.
func (l *lateDisks) bareMountPoint(i int) vfs.FS {
	identity, err := vfs.ReadFile(l.disks[i], "identity", dfs.MiB)
	check(l.t, err)
	bare := vfstest.NewMem()
	check(l.t, errors.Join(bare.Mkdir("chunks", 0o755), vfs.WriteFile(bare, "identity", identity, 0o644)))
	return bare
}

// restore reports whether a restore has ended within a minute.
func (l *lateDisks) restore(without ...dfs.ServerID) bool {
	check(l.t, second(master.Restore(l.ctx, master.RestoreConfig{Dir: l.masterDir(0), File: l.backup, Without: without})))
	return l.startAlone(time.Minute) == nil
}

// startAlone runs the master's start without the cluster's lock, so that chunkservers can restart
// meanwhile, and stops it again.
func (l *lateDisks) startAlone(limit time.Duration) error {
	m, err := master.New(master.Config{
		Dir: l.masterDir(0), Listen: l.Masters()[0], Network: l.network(MasterHost), Logger: l.cfg.Logger, Faults: l.cfg.Faults,
	})
	check(l.t, err)
	ctx, cancel := context.WithTimeout(l.ctx, limit)
	defer cancel()
	return errors.Join(m.Start(ctx), m.Close())
}

// A restore used to take a late disk for an empty one, and continued with an older replica.
func TestRestoreWaitsForLateDisks(t *testing.T) {
	for name, during := range map[string]bool{"before the inventory": false, "during the inventory": true} {
		t.Run(name, func(t *testing.T) {
			withLateDisks(t, func(l *lateDisks) {
				if during {
					l.onStat.Store(new(func() { l.reboot(false) }))
				} else {
					l.reboot(false)
				}
				if l.restore() {
					l.t.Error("the restore has ended without the disks")
					check(l.t, l.StartMaster(l.ctx))
					check(l.t, second(l.dial(l.ctx, l.t).ReadFile(l.ctx, "/f")))
				}
				l.reboot(true)
				check(l.t, l.StartMaster(l.ctx))
				wantContent(l.ctx, l.t, l.dial(l.ctx, l.t), "/f", l.want)
			})
		})
	}
}

// The disks are back before the inventory ends, but it has got answers without them.
func TestRestoreAsksAgainAfterLateDisks(t *testing.T) {
	withLateDisks(t, func(l *lateDisks) {
		l.onStat.Store(new(func() {
			l.reboot(false)
			time.Sleep(20 * time.Second)
			l.reboot(true)
		}))
		if !l.restore() {
			l.t.Fatal("the restore has not ended")
		}
		check(l.t, l.StartMaster(l.ctx))
		wantContent(l.ctx, l.t, l.dial(l.ctx, l.t), "/f", l.want)
	})
}

// The operator can give up the disks of a chunkserver that runs.
func TestRestoreWithoutLostDisks(t *testing.T) {
	withLateDisks(t, func(l *lateDisks) {
		l.reboot(false)
		var without []dfs.ServerID
		for i := 1; i <= 2; i++ {
			without = append(without, l.servers[i].ID())
		}
		if !l.restore(without...) {
			l.t.Error("the restore waits for disks that were given up")
		}
	})
}

// After a power failure, no chunkserver remembers its peers. The restore did not wait for one that
// had joined after the backup and was slow to boot.
func TestRestoreWaitsForNewerServers(t *testing.T) {
	forWeeks(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c, file := cl.admin(ctx, t), filepath.Join(t.TempDir(), "backup")
		takeBackup(ctx, t, cl, file)
		replaced := cl.servers[0].ID()
		cl.kills(ctx, t, 0)
		time.Sleep(2 * time.Minute)
		check(t, c.Admin().RemoveChunkserver(ctx, replaced, client.RemoveChunkserverOptions{}))
		cl.disks[0] = vfstest.NewMem()
		cl.starts(ctx, t, 0)
		time.Sleep(time.Second)
		check(t, errors.Join(c.Close(), cl.KillMaster(ctx), os.RemoveAll(cl.masterDir(0))))
		cl.kills(ctx, t, 0, 1, 2)
		check(t, errors.Join(second(cl.launchChunkserver(ctx, 1)), second(cl.launchChunkserver(ctx, 2))))
		check(t, second(master.Restore(ctx, master.RestoreConfig{Dir: cl.masterDir(0), File: file, Without: []dfs.ServerID{replaced}})))
		waiting, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if cl.StartMaster(waiting) == nil {
			t.Fatal("the restore has ended without the new chunkserver")
		}
		check(t, errors.Join(second(cl.launchChunkserver(ctx, 0)), cl.StartMaster(ctx)))
	})
}
