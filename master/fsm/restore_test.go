package fsm

import (
	"bytes"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/suite"
	"dfs/master/chunks"
	"dfs/master/internal/state/rebuild"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// pairs returns the state as a backup has it.
func (m *machine) pairs() rebuild.Pairs {
	m.t.Helper()
	var b bytes.Buffer
	if err := m.db.WriteStream(m.t.Context(), m.db.Applied(), &b); err != nil {
		m.t.Fatal(err)
	}
	return func(fn func(key, value []byte) error) error {
		_, err := kv.ReadStream(m.t.Context(), bytes.NewReader(b.Bytes()), func(_ kv.StreamInfo, k, v []byte) error { return fn(k, v) })
		return err
	}
}

// restoredFrom returns a machine that is restored from another's state.
func restoredFrom(t *testing.T, m *machine, r *rebuild.Restoration) *machine {
	t.Helper()
	state, err := r.State(m.pairs(), Preserve)
	if err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	if _, err := kv.EncodeStream(&stream, testCluster, r.Index, state); err != nil {
		t.Fatal(err)
	}
	next := newEmptyMachine(t)
	if err := next.fsm.Restore(io.NopCloser(&stream)); err != nil {
		t.Fatal(err)
	}
	next.index, next.now = uint64(r.Index), m.now
	return next
}

// lostFound is the path of lost+found after the restore that restorationOf plans.
const lostFound = "/lost+found-20261221T074339Z"

func restorationOf(t *testing.T, m *machine) *rebuild.Restoration {
	t.Helper()
	nextInode, nextChunk, _, err := rebuild.BackupCounters(m.pairs(), CheckKnownLevel)
	if err != nil {
		t.Fatal(err)
	}
	r := &rebuild.Restoration{Find: func(dfs.ChunkID) (rebuild.Found, bool, error) { return rebuild.Found{}, false, nil }}
	r.Backup = m.db.Applied()
	r.ChooseNumbers(r.Backup, nextInode, nextChunk, time.Date(2026, 12, 21, 7, 43, 39, 0, time.UTC))
	return r
}

// TestRestoredState restores random states with arbitrary reports from chunkservers. All invariants
// must hold, and commands must work.
func TestRestoredState(t *testing.T) {
	suite.Long(t)
	for seed := range suite.SeedRange(t, 6) {
		m := newMachine(t)
		for _, l := range randomLog(m, seed, 1500) {
			m.fsm.Apply(l)
		}
		r := restorationOf(t, m)
		rng := rand.New(rand.NewPCG(seed, 1))
		found := map[dfs.ChunkID]rebuild.Found{}
		m.inView(func(v *View) {
			if err := v.Chunks(0, func(id dfs.ChunkID, rec *chunks.Record) bool {
				f := rebuild.Found{Replicas: []dfs.ServerID{7, 8}, Written: true, Length: 1 + rng.Int64N(1<<rec.ChunkSizeLog2)}
				if rng.IntN(4) == 0 {
					f.Joining = f.Replicas[1:]
				}
				if rng.IntN(6) == 0 {
					f.TruncatedAt = dfs.Version(r.Backup + 1)
				}
				if rng.IntN(8) > 0 {
					found[id] = f
				}
				return true
			}); err != nil {
				t.Fatal(err)
			}
		})
		r.Find = func(id dfs.ChunkID) (rebuild.Found, bool, error) { f, ok := found[id]; return f, ok, nil }
		for i := range rng.IntN(5) {
			r.Unknown = append(r.Unknown, rebuild.UnknownChunk{
				ID: r.NextChunk - 100 + dfs.ChunkID(i), Found: rebuild.Found{Replicas: []dfs.ServerID{9}, Length: 5 << 20, Written: true},
			})
		}
		r.Servers = []rebuild.Server{{ID: 1 << 60, Addr: "new:1", Rack: "r"}}
		next := restoredFrom(t, m, r)
		next.inView(func(v *View) {
			checkState(t, v)
			if err := v.Inodes(0, func(id dfs.InodeID, n *namespace.Inode) bool {
				if n.DelegatedTo != 0 || n.TailOpen != (n.Chunks > 0) || n.Holes < 0 {
					t.Errorf("seed %d: inode %d is %+v", seed, id, n)
				}
				return true
			}); err != nil {
				t.Fatal(err)
			}
			if err := v.Chunks(0, func(id dfs.ChunkID, rec *chunks.Record) bool {
				if rec.Version != dfs.Version(r.Index) || len(rec.Joining) == len(rec.Replicas) {
					t.Errorf("seed %d: chunk %s is %+v", seed, id, rec)
				}
				return true
			}); err != nil {
				t.Fatal(err)
			}
			if s, err := v.Server(1 << 60); err != nil || s.GetAddr() != "new:1" {
				t.Errorf("the new server is %v, %v", s, err)
			}
		})
		if id := next.mkdir("/", "after"); id < uint64(r.NextInode) {
			t.Errorf("inode %d is given out, the next is to be %d", id, r.NextInode)
		}
		for _, l := range randomLog(next, seed+100, 500) {
			next.fsm.Apply(l)
		}
		next.inView(func(v *View) { checkState(t, v) })
		if len(next.fails) > 0 {
			t.Fatal(next.fails)
		}
	}
}

// The root directory's owner owns lost+found, and so can read and remove it without being root.
func TestFoundDataHasAnOwner(t *testing.T) {
	m := newMachine(t)
	uid := uint32(1000)
	m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: &dfsv1.Ref{Path: []byte("/")}, Uid: &uid}}})
	r := restorationOf(t, m)
	r.Unknown = []rebuild.UnknownChunk{{ID: 500, Found: rebuild.Found{Replicas: []dfs.ServerID{7}, Length: 5, Written: true}}}
	next := restoredFrom(t, m, r)
	for _, path := range []string{lostFound, lostFound + "/" + dfs.ChunkID(500).String()} {
		if a := next.attr(path); a.GetUid() != uid {
			t.Errorf("%s belongs to %d", path, a.GetUid())
		}
	}
}

// The leader raises the level after the restore of an earlier release's backup. Clients that return
// later must still learn of the restore.
func TestRestoreIsRememberedAtAHigherLevel(t *testing.T) {
	m := newOldMachine(t)
	r := restorationOf(t, m)
	next := restoredFrom(t, m, r)
	next.must(levelCmd(Level))
	next.inView(func(v *View) {
		if at, err := v.RestoredAt(); err != nil || at != uint64(r.Index) {
			t.Errorf("the state was restored at index %d, want %d: %v", at, r.Index, err)
		}
	})
}

// A file that was truncated after the backup ends at the truncation, whatever the backup says.
func TestRestoredTruncation(t *testing.T) {
	m := newMachine(t)
	file := m.mkfile("/", "f")
	var ids []dfs.ChunkID
	for i := range int64(4) {
		ids = append(ids, dfs.ChunkID(m.addChunk(file, i, i*dfs.DefaultChunkSize).GetChunk()))
	}
	r := restorationOf(t, m)
	r.Find = func(id dfs.ChunkID) (rebuild.Found, bool, error) {
		f := rebuild.Found{Replicas: []dfs.ServerID{7}, Written: true, Length: dfs.DefaultChunkSize}
		if id == ids[1] {
			f.Length, f.TruncatedAt = 1000, dfs.Version(r.Backup+5)
		}
		return f, id != ids[3], nil
	}
	next := restoredFrom(t, m, r)
	a := next.attr("/f")
	if a.GetLength() != dfs.DefaultChunkSize+1000 || a.GetChunks() != 2 || a.GetHoles() != 0 || !a.GetTailOpen() {
		t.Errorf("the file is %v", a)
	}
	next.inView(func(v *View) { checkState(t, v) })
}
