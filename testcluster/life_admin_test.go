package testcluster

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	"dfs/master/backup"
)

// Operator events.

// masterRestarts restarts the master. upgrade also does a rolling restart of the chunkservers.
func (l *life) masterRestarts(ctx context.Context) {
	l.must(l.cl.KillMaster(ctx))
	time.Sleep(time.Duration(l.rng.IntN(20)) * time.Second)
	l.must(l.cl.StartMaster(ctx))
}

func (l *life) upgrade(ctx context.Context) {
	l.comeBack(ctx, true)
	l.masterRestarts(ctx)
	for i := range l.machines {
		l.switchOff(ctx, i, false)
		l.switchOn(ctx, i)
	}
}

// drain starts to drain a chunkserver, or cancels the current drain.
func (l *life) drain(ctx context.Context) {
	r, err := l.admin.Admin().ClusterReport(ctx)
	l.must(err)
	cancel, id := false, r.Servers[l.rng.IntN(len(r.Servers))].Server
	for _, s := range r.Servers {
		if s.Draining {
			cancel, id = true, s.Server
		}
	}
	if cancel {
		err = l.admin.Admin().CancelDrain(ctx, id)
	} else {
		_, err = l.admin.Admin().DrainChunkserver(ctx, id, client.DrainOptions{})
	}
	l.must(unlessRefused(err))
	l.say("machine %d, cancelled: %v, refusal: %v", machineOf(id), cancel, err)
}

func (l *life) rebalance(ctx context.Context) {
	_, err := l.admin.Admin().Rebalance(ctx, client.RebalanceOptions{})
	l.must(err)
}

// setReplication gives some files two or three replicas.
func (l *life) setReplication(ctx context.Context) {
	l.closeGate(ctx)
	defer l.pause.open()
	for _, f := range l.files() {
		if l.rng.IntN(4) == 0 {
			n := 2 + l.rng.IntN(2)
			l.trace.note("%s is to have %d replicas", f.path, n)
			l.must(l.admin.SetReplication(ctx, f.path, n))
		}
	}
}

// oneReplica reduces some files to one replica for a while, during which no other event happens.
func (l *life) oneReplica(ctx context.Context) {
	l.closeGate(ctx)
	defer l.pause.open()
	l.waitClean(ctx)
	some := slices.DeleteFunc(l.files(), func(*lifeFile) bool { return l.rng.IntN(4) > 0 })
	for _, n := range []int{1, 3} {
		for _, f := range some {
			l.must(l.admin.SetReplication(ctx, f.path, n))
		}
		l.waitClean(ctx)
		l.readAll(ctx, "with few replicas", nil)
	}
}

// gone switches a machine off permanently, and waits until its replicas have been re-created
// elsewhere.
func (l *life) gone(ctx context.Context) (i int, id dfs.ServerID) {
	if l.full.Load() { // with another machine draining, too few would have free space
		l.diskFull(ctx)
	}
	l.quiesce(ctx)
	l.comeBack(ctx, true)
	r, err := l.admin.Admin().ClusterReport(ctx)
	l.must(err)
	if l.widest > lifeMachines-2 && slices.ContainsFunc(r.Servers, isDraining) { // the fragments need that machine
		l.drain(ctx)
	}
	i = l.rng.IntN(lifeMachines)
	l.say("machine %d", i)
	l.switchOff(ctx, i, false)
	l.machines[i].back = time.Now().Add(24 * time.Hour)
	time.Sleep(90 * time.Second) // dead_after
	l.backup = nil               // it would know the machine
	return i, dfs.ServerID(i + 1)
}

// forget has the master forget a machine, which is found again later.
func (l *life) forget(ctx context.Context) {
	i, id := l.gone(ctx)
	remove := func() error { return l.admin.Admin().RemoveChunkserver(ctx, id, client.RemoveChunkserverOptions{}) }
	err := remove()
	for end := time.Now().Add(lifeHeals); errors.Is(err, client.ErrRefused) && time.Now().Before(end); err = remove() {
		if l.widest == lifeMachines && strings.Contains(err.Error(), "fragments") {
			l.say("a code needs all machines: %v", err)
			err = nil
			break
		}
		time.Sleep(10 * time.Second)
	}
	l.must(unlessRefused(err))
	if err != nil {
		l.fail("%v later machine %d is not forgotten: %v", lifeHeals, i, err)
	}
	l.machines[i].back = time.Now().Add(time.Duration(l.rng.IntN(40)) * time.Minute)
}

// replace has a new machine take the place of one that is gone.
func (l *life) replace(ctx context.Context) {
	i, id := l.gone(ctx)
	text, err := l.admin.Admin().CreateJoinToken(ctx, client.TokenOptions{Role: string(auth.Chunkserver), Life: time.Hour, Joins: 1})
	l.must(err)
	token, err := auth.ParseToken(text)
	l.must(err)
	keyFile := filepath.Join(l.cl.cfg.Dir, "replacing.key")
	key, err := join.KeptKey(keyFile)
	l.must(err)
	var m *join.Membership
	for end := time.Now().Add(lifeHeals); ; time.Sleep(10 * time.Second) { // it is refused until all has been copied
		if m, _, err = key.Replace(ctx, l.cl.network(ChunkserverHost(i)), l.cl.Masters(), token, id.String()); err == nil || time.Now().After(end) {
			break
		}
	}
	l.must(err)
	l.must(os.Remove(keyFile))
	l.machines[i].identity = m.Holder
	for _, d := range l.machines[i].disks {
		d.data, d.below, d.out = vfstest.NewCrashable(), nil, false
	}
	l.machines[i].image = nil
	l.diskGone(i)
	l.switchOn(ctx, i)
}

// cloned has a clone of a machine try to register from another address, while the original is
// restarted.
func (l *life) cloned(ctx context.Context) {
	l.comeBack(ctx, true)
	i := l.rng.IntN(lifeMachines)
	l.say("machine %d", i)
	l.switchOff(ctx, i, false)
	c := chunkserver.Config{
		Listen: "127.0.0.200:7410", Masters: l.cl.Masters(), Network: l.cl.network("127.0.0.200"), Logger: l.cl.cfg.Logger.Named("clone"),
	}
	var err error
	c.Identity, err = l.cl.identity(i)
	l.must(err)
	clones := machine{identity: l.machines[i].identity, boots: -1}
	for _, d := range l.machines[i].disks {
		data, err := copyOf(d.used())
		l.must(err)
		clones.disks = append(clones.disks, &lifeDisk{name: d.name, data: data, out: d.out})
	}
	clones.configure(&c)
	l.switchOn(ctx, i)
	time.Sleep(2 * time.Minute) // before that, the master could not tell which is the clone
	clone, err := chunkserver.New(c)
	l.must(err)
	defer clone.Kill()
	l.must(clone.Start(ctx))
	time.Sleep(time.Duration(l.rng.IntN(20)) * time.Minute)
	l.switchOff(ctx, i, false)
	time.Sleep(time.Duration(l.rng.IntN(60)) * time.Second)
	l.switchOn(ctx, i)
	time.Sleep(time.Duration(l.rng.IntN(20)) * time.Minute)
}

// lifeBackup is a backup of the master, and which chunks the files had then.
type lifeBackup struct {
	text      bytes.Buffer
	chunks    map[*lifeFile][]dfs.ChunkID
	snapshots []*lifeSnapshot
}

func (l *life) chunksOf(ctx context.Context) map[*lifeFile][]dfs.ChunkID {
	all := map[*lifeFile][]dfs.ChunkID{}
	for _, f := range l.files() {
		chunks, err := l.admin.Admin().Chunks(ctx, f.path)
		l.must(err)
		ids := []dfs.ChunkID{} // not nil: it is known
		for _, k := range chunks {
			for int64(len(ids)) <= k.Index {
				ids = append(ids, 0)
			}
			ids[k.Index] = k.Chunk
		}
		all[f] = ids
	}
	return all
}

// backUp takes a backup, or restores the last one.
func (l *life) backUp(ctx context.Context) {
	l.comeBack(ctx, true)
	l.closeGate(ctx)
	defer l.pause.open()
	if l.backup != nil {
		l.restore(ctx)
		return
	}
	l.backup = &lifeBackup{chunks: l.chunksOf(ctx), snapshots: slices.Clone(l.snapshots)}
	for _, f := range l.files() {
		f.lost = nil // the backup has the length that includes them
	}
	member, err := join.Find(ctx, l.cl.network(ClientHost(99)), l.login, l.cl.Masters())
	l.must(err)
	from := backup.From(l.cl.network(ClientHost(99)), l.cl.Masters(), rpc.PoolOptions(member.Dial()))
	defer from.Close()
	l.must(from.Take(ctx, &l.backup.text))
}

// restore follows docs/admin/backup.md for a lost master disk. Chunks that the backup knows have
// their current data; names are as of the backup.
func (l *life) restore(ctx context.Context) {
	l.say("the master is restored")
	then, now := l.backup, l.chunksOf(ctx)
	l.backup = nil
	for _, f := range l.files() {
		if err := f.closeAll(); err != nil {
			f.giveUp(ctx, err)
		}
	}
	l.must(l.cl.KillMaster(ctx))
	l.invariants.restoresMaster()
	dir, file := filepath.Join(l.cl.cfg.Dir, "master"), filepath.Join(l.cl.cfg.Dir, "backup")
	l.must(errors.Join(os.RemoveAll(dir), os.WriteFile(file, then.text.Bytes(), 0o600)))
	l.log = vfstest.NewCrashable()
	_, err := master.Restore(ctx, master.RestoreConfig{Dir: dir, File: file})
	l.must(err)
	l.must(l.cl.StartMaster(ctx))
	l.snapshotsRestored(ctx, then.snapshots)
	names := map[string]bool{}
	for _, w := range l.writers {
		w.files = slices.DeleteFunc(w.files, func(f *lifeFile) bool { return then.chunks[f] == nil })
		for _, f := range w.files {
			names[f.path] = true
			l.restored(ctx, f, then.chunks[f], now[f])
		}
	}
	entries, err := l.admin.ReadDir(ctx, "/")
	l.must(err)
	for _, e := range entries {
		if !names["/"+e.Name()] {
			l.must(l.admin.RemoveAll(ctx, "/"+e.Name()))
		}
	}
}

// restored checks a file after a restore. then and now are its chunks at the backup and before the
// restore. Its length comes from the backup and the replicas, so it may lack an end that lost
// writes have left as zeros.
func (l *life) restored(ctx context.Context, f *lifeFile, then, now []dfs.ChunkID) {
	got, err := l.admin.ReadFile(ctx, f.path)
	l.must(err)
	if len(f.loose) > 0 && !bytes.Equal(got, f.now) { // the writer's next sync reports that
		f.lossSeen = true
	}
	for i := range min(len(then), len(now)) {
		if then[i] != now[i] || now[i] == 0 {
			continue
		}
		from, to := min(i*dfs.MinChunkSize, len(f.now)), min((i+1)*dfs.MinChunkSize, len(f.now))
		if !f.mayBeUnstored(&l.losses, len(got), to) {
			l.fail("restored: %s has %d bytes, and chunk %d was known, which ends at %d; %s", f.path, len(got), i, to, l.replicas(ctx, f))
		} else if what := f.wrong(&l.losses, got[min(from, len(got)):min(to, len(got))], from); what != "" {
			l.fail("restored: %s; %s", what, l.replicas(ctx, f))
		}
	}
	f.recordRestored(&l.losses, got)
}

// recordRestored takes a file's contents from a read after a restore. A restore syncs nothing, so a
// later power failure can still take the unsynced writes that lie within the file.
func (f *lifeFile) recordRestored(l *losses, got []byte) {
	f.now, f.synced = got, min(f.synced, len(got))
	f.loose = slices.DeleteFunc(f.loose, func(b looseBytes) bool { return b.at >= len(got) || l.mayBeGone(b.since) })
	for i, b := range f.loose {
		f.loose[i].before = b.before[:min(len(b.before), len(got)-b.at)]
	}
}

// Seed 75004 cut the power right after a restore, and the model took all writes for synced.
func TestModelOfRestore(t *testing.T) {
	var l losses
	f, at := &lifeFile{now: []byte("synced")}, time.Now()
	f.wrote(nil, 4, []byte("more"), at)
	f.recordRestored(&l, []byte("syncmo"))
	if f.wrong(&l, []byte("synced"), 0) == "" {
		t.Error("the model accepts the older bytes without a power failure")
	}
	l.list = []loss{{at, 0}, {at, 1}}
	if what := f.wrong(&l, []byte("synced"), 0); what != "" {
		t.Error("after a power failure:", what)
	}
}
