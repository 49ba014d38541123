package fsm

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/invariant"
	"dfs/master/internal/state/rebuild"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// foundAsStripe returns a full chunk that was last written at an index, as a 2+1 stripe.
func foundAsStripe(id dfs.ChunkID, written dfs.Index, servers ...dfs.ServerID) rebuild.Found {
	s := &chunks.Stripe{
		ID: id | dfs.StripeBit, Code: dfs.Code{Data: 2, Parity: 1}, FragmentBytes: dfs.DefaultChunkSize / 2, CRCs: []uint32{1, 2, 3},
		Length: dfs.DefaultChunkSize, Last: chunks.Mutation{Version: dfs.Version(written), Seq: 1}, Newest: dfs.Version(written),
	}
	return rebuild.Found{Stripe: s, Replicas: servers, Length: s.Length, Written: true, WrittenAt: s.Last.Version}
}

// codeForRestore begins to code a chunk on the servers 1 to 3, and returns its stripe's id.
func (m *machine) codeForRestore(id dfs.ChunkID, finish bool) dfs.ChunkID {
	m.must(&dfsv1.Command{Op: &dfsv1.Command_BeginEncode{BeginEncode: &dfsv1.BeginEncodeCommand{
		Chunk: uint64(id), ExpectVersion: uint64(m.records()[id].Version), Servers: []uint64{1, 2, 3}, Data: 2, PerRack: 1,
	}}})
	rec := m.records()[id]
	if finish {
		m.must(&dfsv1.Command{Op: &dfsv1.Command_FinishEncode{FinishEncode: &dfsv1.FinishEncodeCommand{
			Stripe: schema.StripeProto(id, foundAsStripe(rec.Encoding, 1).Stripe), ExpectVersion: uint64(rec.Version),
		}}})
	}
	return rec.Encoding
}

// restoredWith restores a machine whose chunks are found in the given forms, and checks the result.
func restoredWith(t *testing.T, m *machine, r *rebuild.Restoration, found map[dfs.ChunkID]rebuild.Found) *machine {
	t.Helper()
	r.Find = func(id dfs.ChunkID) (rebuild.Found, bool, error) { f, ok := found[id]; return f, ok, nil }
	next := restoredFrom(t, m, r)
	next.inView(func(v *View) {
		totals, err := v.ChunkTotals()
		if err := errors.Join(err, invariant.Stripes(v.Records(), totals), invariant.Snapshots(v.Records())); err != nil {
			t.Fatal(err)
		}
	})
	for id, rec := range next.records() {
		if rec.Version != dfs.Version(r.Index) || !rec.Born || rec.Encoding != 0 {
			t.Errorf("%s is %+v", id, rec)
		}
	}
	return next
}

// TestRestoredStripes combines each form in a backup with each form that can be found.
func TestRestoredStripes(t *testing.T) {
	m := newMachine(t)
	const outcomes = 5
	_, ids := m.chunkedFile("/", "f", 3*outcomes)
	_, cut := m.chunkedFile("/", "cut", 3)
	stripes := map[dfs.ChunkID]dfs.ChunkID{}
	for i, id := range ids[outcomes:] {
		stripes[id] = m.codeForRestore(id, i < outcomes)
	}
	m.codeForRestore(cut[1], true)
	m.codeForRestore(cut[2], false)
	r := restorationOf(t, m)
	found := map[dfs.ChunkID]rebuild.Found{}
	for i, id := range ids {
		own := stripes[id]
		if own == 0 {
			own = 3000 - id
		}
		switch i % outcomes {
		case 0:
			found[id] = rebuild.Found{Replicas: []dfs.ServerID{7, 8}, Written: true, Length: dfs.DefaultChunkSize}
		case 1:
			found[id] = foundAsStripe(own, 1, 1, 2, 3)
		case 2:
			found[id] = foundAsStripe(own, 1, 4, dfs.NoServer(1), 3)
		case 3:
			found[id] = foundAsStripe(2000-id, r.Backup+1, 4, 5, 6)
		}
	}
	shortened := foundAsStripe(4000, r.Backup+1, 4, 5, 6)
	shortened.Length, shortened.Stripe.Length, shortened.TruncatedAt = 2<<20, 2<<20, shortened.WrittenAt
	found[cut[0]] = shortened
	r.Unknown = []rebuild.UnknownChunk{{ID: 500, Found: foundAsStripe(501, r.Backup+1, 4, 5, 6)}}

	next := restoredWith(t, m, r, found)
	after := next.records()
	for id, f := range found {
		rec := after[id]
		if !slices.Equal(rec.Members(), f.Replicas) || (rec.Coded != nil) != (f.Stripe != nil) || f.Stripe != nil && rec.Coded.ID != f.Stripe.ID {
			t.Errorf("chunk %s is %+v, but %+v was found", id, rec, f)
		}
		if kept := after[stripes[id]]; kept != nil && kept.Fragments.PerRack != 1 {
			t.Errorf("the stripe of chunk %s has lost its limit for racks", id)
		}
	}
	if !after[ids[outcomes]].NeedsActivation || after[ids[2*outcomes-1]].Coded == nil || after[500].Coded == nil {
		t.Error("a decoded chunk needs no activation, or a missing or an unknown one is not coded")
	}
	if a := next.attr("/cut"); a.GetLength() != 2<<20 || a.GetChunks() != 1 {
		t.Errorf("the truncated file is %v", a)
	}
}

// A snapshot in the backup was deleted, and only then could its rewritten chunk be coded.
func TestRestoredSnapshotOfRewrittenStripe(t *testing.T) {
	m := newMachine(t)
	dir := m.mkdir("/", "d")
	_, ids := m.chunkedFile("/d", "f", 2)
	snapshot := m.take(dir)
	r := restorationOf(t, m)
	after := restoredWith(t, m, r, map[dfs.ChunkID]rebuild.Found{
		ids[0]: foundAsStripe(100, 1, 1, 2, 3), ids[1]: foundAsStripe(101, r.Backup+1, 1, 2, 3),
	}).records()
	if after[ids[0]].Lost(snapshot) || !after[ids[1]].Lost(snapshot) || after[ids[1]].Lost(r.Index+1) {
		t.Errorf("the unwritten chunk is %+v, and the written one %+v", after[ids[0]], after[ids[1]])
	}
}

// A restore that finds a stripe raises the level as a command would. Any other leaves it alone.
func TestRestoreRaisesTheLevelForStripes(t *testing.T) {
	for _, level := range []uint32{0, levelSnapshots, levelPolicies - 1} {
		m := newOldMachine(t)
		m.must(levelCmd(level))
		dir := m.mkdir("/", "d")
		_, ids := m.chunkedFile("/d", "f", 1)
		if level >= levelSnapshots {
			m.take(dir)
		}
		describe := func(m *machine) (level uint32, review []byte) {
			m.inView(func(v *View) {
				level, _ = v.Level()
				review = v.snapshotTotals().GetReviewAfter()
			})
			return level, review
		}
		plain := restoredWith(t, m, restorationOf(t, m), nil)
		if got, _ := describe(plain); got != level {
			t.Errorf("without stripes, level %d became %d", level, got)
		}
		plain.must(levelCmd(levelPolicies))
		_, want := describe(plain)
		coded := restoredWith(t, m, restorationOf(t, m), map[dfs.ChunkID]rebuild.Found{ids[0]: foundAsStripe(100, 1, 1, 2, 3)})
		if got, review := describe(coded); got != levelPolicies || !bytes.Equal(review, want) {
			t.Errorf("from level %d: level %d, and the review is at %q instead of %q", level, got, review, want)
		}
		coded.countAll()
		coded.checkSums()
	}
}
