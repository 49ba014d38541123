package chunkserver

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

// withTwoDisks runs f on one server with the disks "a" and "b".
func withTwoDisks(t *testing.T, returned func([]string), f func(w *world, disks map[string]*vfstest.HardDisk)) {
	disks := map[string]*vfstest.HardDisk{"a": vfstest.NewHardDisk(vfstest.NewMem()), "b": vfstest.NewHardDisk(vfstest.NewMem())}
	tune := func(c *Config) {
		c.Disks, c.DisksReturned = []store.Disk{{Name: "a", FS: disks["a"]}, {Name: "b", FS: disks["b"]}}, returned
	}
	inBubble(t, 1, tune, func(w *world) {
		for _, d := range disks {
			defer d.Resume()
		}
		f(w, disks)
	})
}

// Without that disk, the server would format the new one under another id.
func TestStartWaitsForTheOnlyFormattedDisk(t *testing.T) {
	withTwoDisks(t, nil, func(w *world, disks map[string]*vfstest.HardDisk) {
		nd, id := w.nodes[0], w.nodes[0].srv().ID()
		w.kill(nd)
		disks["a"].Hang(vfstest.OpOpen)
		disks["b"] = vfstest.NewHardDisk(vfstest.NewMem())
		defer time.AfterFunc(2*store.AsideAfter, disks["a"].Resume).Stop()
		if w.boot(nd); nd.srv().ID() != id {
			w.t.Errorf("server %s has started as %s", id, nd.srv().ID())
		}
	})
}

func TestRestartWaitsUntilNoDiskHangs(t *testing.T) {
	var returned atomic.Bool
	withTwoDisks(t, func(names []string) { returned.Store(slices.Equal(names, []string{"a"})) }, func(w *world, disks map[string]*vfstest.HardDisk) {
		wantRestart := func(when string, want bool) {
			if time.Sleep(noticed); returned.Load() != want {
				w.t.Errorf("%s: the server asks for a restart: %v", when, !want)
			}
		}
		w.kill(w.nodes[0])
		disks["a"].Hang(vfstest.OpSync)
		defer time.AfterFunc(10*time.Minute, disks["a"].Resume).Stop()
		w.boot(w.nodes[0])
		wantRestart("the first disk hangs", false)
		disks["b"].Hang(vfstest.OpSync)
		wantRestart("both hang", false)
		disks["a"].Resume()
		wantRestart("the second disk hangs", false)
		disks["b"].Resume()
		wantRestart("both work", true)
	})
}

// The report lists the replica as read-only, but Stat says that it may take writes again.
func TestReportOfReplicaThatIsSetAside(t *testing.T) {
	withTwoDisks(t, nil, func(w *world, disks map[string]*vfstest.HardDisk) {
		m, nd := w.master, w.nodes[0]
		rep, err := nd.srv().store().Create(testChunk, 100)
		if err != nil {
			w.t.Fatal(err)
		}
		disks[rep.Disk()].Hang(vfstest.OpSync)
		time.Sleep(store.AsideAfter + 2*diskProbeInterval)
		m.mu.Lock()
		m.askAlways = true
		m.mu.Unlock()
		time.Sleep(3 * testInterval)
		m.mu.Lock()
		if !slices.Contains(m.readOnly, testChunk) {
			w.t.Errorf("the leader hears that the chunks %v are read-only", m.readOnly)
		}
		m.mu.Unlock()
		if reply, err := w.client(nd).Stat(w.ctx, &dfsv1.ChunkStatRequest{Chunk: testChunk}); !reply.GetReplica().GetDiskWritable() || !reply.GetReplica().GetDiskHung() {
			w.t.Errorf("the replica does not count as writable and hung: %v, %v", reply, err)
		}
	})
}

func TestSavingMastersOutlastsHungDisk(t *testing.T) {
	withTwoDisks(t, nil, func(w *world, disks map[string]*vfstest.HardDisk) {
		disks["a"].Hang(vfstest.OpSync)
		defer time.AfterFunc(time.Minute, disks["a"].Resume).Stop()
		began := time.Now()
		if w.nodes[0].srv().saveMasters([]string{"master:1"}); time.Since(began) > testInterval {
			w.t.Errorf("heartbeats would have waited %v", time.Since(began))
		}
	})
}

func TestSpareGetsMastersBesideHungDisk(t *testing.T) {
	spare, disk := vfstest.NewMem(), vfstest.NewHardDisk(vfstest.NewMem())
	inBubble(t, 1, func(c *Config) { c.Spare, c.Disks[0].FS = spare, disk }, func(w *world) {
		disk.Hang(vfstest.OpSync)
		defer disk.Resume()
		for _, addr := range []string{"old:1", "new:1"} {
			w.nodes[0].srv().saveMasters([]string{addr})
		}
		if got := SavedMasters(spare, ""); !slices.Equal(got, []string{"new:1"}) {
			w.t.Errorf("the spare directory has %v", got)
		}
	})
}
