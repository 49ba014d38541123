package fsm

import (
	"fmt"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/internal/state/invariant"
	"dfs/master/internal/state/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

func setReplicationCmd(inode uint64, n uint32) *dfsv1.Command {
	return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: &dfsv1.Ref{Inode: inode}, Replication: &n}}}
}

// wantFactors checks a chunk's own factor and the highest of its pins.
func (m *machine) wantFactors(what string, id dfs.ChunkID, own, pinned uint32) {
	m.t.Helper()
	m.inView(func(v *View) {
		r, _, _ := v.Chunk(id)
		if r.Replication != own || r.SnapshotReplication() != pinned {
			m.t.Errorf("%s: the factors are %d and %d, want %d and %d", what, r.Replication, r.SnapshotReplication(), own, pinned)
		}
		if err := invariant.Snapshots(v.Records()); err != nil {
			m.t.Error(err)
		}
		checkState(m.t, v)
	})
}

func TestPinsKeepTheirFactors(t *testing.T) {
	m := newMachine(t)
	file, ids := m.chunkedFile("/", "f", 1)
	first := m.take(1)
	m.must(setReplicationCmd(file, 5))
	m.wantFactors("raised", ids[0], 5, 3)
	second := m.take(1)
	m.must(setReplicationCmd(file, 1))
	m.wantFactors("lowered", ids[0], 1, 5)
	if r := m.records()[ids[0]]; uint64(r.Version) != m.index || !r.NeedsActivation {
		t.Errorf("the replicas will not learn of the pin: %+v", r)
	}
	third := m.take(1)
	m.must(truncateCmd(file, 0, 0))
	m.wantFactors("ownerless", ids[0], 5, 5)
	m.must(deleteSnapshotCmd(second))
	m.purgeAll()
	m.wantFactors("without the second snapshot", ids[0], 3, 3)
	heir := m.mkfile("/", "heir")
	m.must(setReplicationCmd(heir, 2))
	m.must(adoptCmd(heir, third, file))
	m.wantFactors("adopted", ids[0], 2, 3)
	m.must(deleteSnapshotCmd(first))
	m.purgeAll()
	m.wantFactors("without the first snapshot", ids[0], 2, 1)
}

// The restore finds that the file was truncated after the backup, and pins both of its chunks.
func TestRestoreKeepsTheFactorsOfPins(t *testing.T) {
	m := newMachine(t)
	file, ids := m.chunkedFile("/", "f", 2)
	m.take(1)
	m.must(setReplicationCmd(file, 1))
	m.take(1)
	r := restorationOf(t, m)
	r.Find = func(id dfs.ChunkID) (rebuild.Found, bool, error) {
		return rebuild.Found{Replicas: []dfs.ServerID{7}, Written: true, Length: 1, TruncatedAt: dfs.Version(r.Backup + 1)}, id == ids[0], nil
	}
	m = restoredFrom(t, m, r)
	for id, own := range map[dfs.ChunkID]uint32{ids[0]: 1, ids[1]: 3} {
		if r := m.records()[id]; r.Replication != own || fmt.Sprint(r.PinReplication) != "[3 1]" {
			t.Errorf("chunk %d: %+v", id, r)
		}
	}
}

func TestSetReplicationUnderSnapshotsIsBounded(t *testing.T) {
	suite.NoRace(t)
	const depth = 40
	m := newMachine(t)
	dir, dirs := "/", []uint64{}
	for range depth {
		dirs, dir = append(dirs, m.mkdir(dir, "d")), dir+"d/"
	}
	file, ids := m.chunkedFile(dir, "f", 400)
	for _, dir := range dirs {
		m.take(dir)
	}
	for m.must(setReplicationCmd(file, 1)).GetMore() {
	}
	m.wantFactors("the last chunk", ids[len(ids)-1], 1, 3)
}

// Below the level, a record has only the factor that its file had last.
func TestUpgradeRecoversTheFactorsOfSnapshots(t *testing.T) {
	m := newOldMachine(t)
	m.must(levelCmd(levelPinFactors - 1))
	files, ids := map[string]uint64{}, map[string]dfs.ChunkID{}
	for _, name := range []string{"unchanged", "held", "written", "lowered", "raised", "adopted", "late"} {
		file, chunks := m.chunkedFile("/", name, 1)
		files[name], ids[name] = file, chunks[0]
	}
	s := m.take(1)
	m.must(keepCmd(ids["written"]))
	for name, n := range map[string]uint32{"held": 1, "written": 1, "lowered": 1, "raised": 10, "late": 1} {
		m.must(setReplicationCmd(files[name], n))
	}
	for _, name := range []string{"lowered", "raised", "adopted"} {
		m.must(truncateCmd(files[name], 0, 0))
	}
	heir := m.mkfile("/", "heir")
	m.must(setReplicationCmd(heir, 1))
	m.must(adoptCmd(heir, s, files["adopted"]))
	m.wantFactors("before the upgrade", ids["written"], 1, 1)
	m.wantFactors("before the upgrade", ids["held"], 1, 0)

	m.must(levelCmd(levelPinFactors))
	m.must(purgeCmd(1))
	m.must(truncateCmd(files["late"], 0, 0))
	reported := map[dfs.ChunkID]bool{}
	for more := true; more; {
		res := m.must(purgeCmd(1))
		for _, c := range res.GetChunks() {
			reported[dfs.ChunkID(c.GetChunk())] = true
		}
		more = res.GetMore()
	}
	for name, want := range map[string][2]uint32{
		"unchanged": {3, 0}, "held": {1, 3}, "written": {1, 3}, "lowered": {3, 3}, "raised": {3, 3}, "adopted": {1, 3}, "late": {3, 3},
	} {
		if m.wantFactors(name, ids[name], want[0], want[1]); reported[ids[name]] == (name == "unchanged") {
			t.Errorf("%s: reported to repair: %v", name, reported[ids[name]])
		}
	}
}
