package rebuild

import (
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestRestoredNumbersAreUnused(t *testing.T) {
	now := time.Date(2026, 12, 21, 8, 0, 0, 0, time.UTC)
	var r, again, behind Restoration
	r.ChooseNumbers(5000, 100, 200, now)
	again.ChooseNumbers(5000, 100, 200, now.Add(2*time.Second)) // the same backup
	if again.Index-r.Index < 1<<20 || again.NextInode-r.NextInode < 1<<17 || again.NextChunk <= r.NextChunk || r.NextChunk>>48 != 0 {
		t.Errorf("first %v, then %v", &r, &again)
	}
	behind.ChooseNumbers(r.Index+10, r.NextInode+10, r.NextChunk+10, time.Unix(0, 0)) // the clock has stopped
	if behind.Index <= r.Index+10 || behind.NextInode <= r.NextInode+10 || behind.NextChunk <= r.NextChunk+10 {
		t.Errorf("with a clock that is behind: %v after %v", &behind, &r)
	}
}

func TestNewest(t *testing.T) {
	state := func(server, version, lastVersion, seq uint64) *dfsv1.ReplicaState {
		return &dfsv1.ReplicaState{Server: server, Version: version, LastVersion: lastVersion, Seq: seq, Length: int64(seq)}
	}
	for _, c := range []struct {
		name              string
		states            []*dfsv1.ReplicaState
		replicas, joining []dfs.ServerID
	}{
		{"all the same", []*dfsv1.ReplicaState{state(1, 5, 5, 9), state(2, 5, 5, 9), state(3, 5, 5, 9)}, []dfs.ServerID{1, 2, 3}, nil},
		{"one was left out", []*dfsv1.ReplicaState{state(1, 5, 5, 12), state(2, 8, 8, 11), state(3, 8, 8, 11)}, []dfs.ServerID{2, 3}, nil},
		{"one has not all yet", []*dfsv1.ReplicaState{state(1, 8, 5, 9), state(2, 8, 8, 11)}, []dfs.ServerID{2, 1}, []dfs.ServerID{1}},
		{"a new version has not reached all", []*dfsv1.ReplicaState{state(1, 5, 5, 9), state(2, 8, 5, 9)}, []dfs.ServerID{1, 2}, nil},
		{"of an older release", []*dfsv1.ReplicaState{state(1, 5, 0, 12), state(2, 8, 0, 9), state(3, 8, 0, 9)}, []dfs.ServerID{2, 3}, nil},
	} {
		f := Newest(c.states)
		if !slices.Equal(f.Replicas, c.replicas) || !slices.Equal(f.Joining, c.joining) {
			t.Errorf("%s: %+v", c.name, f)
		}
	}
}

// Clients recognize a restore by the jump of the index.
func TestRestoreIsVisibleInIndex(t *testing.T) {
	start, index := time.Date(2026, 12, 21, 7, 43, 39, 0, time.UTC), dfs.Index(5000)
	for _, hours := range []time.Duration{1, 2, -1000} { // at the last restore, the clock is behind
		snapshot, takenAt := index+100, start.Add(time.Minute)
		if dfs.RestoredBetween(snapshot, takenAt, snapshot+10_000_000) {
			t.Errorf("commits after index %d look like a restore", snapshot)
		}
		var r Restoration
		start = start.Add(hours * time.Hour)
		r.ChooseNumbers(index, 100, 200, start)
		if index = r.Index; !dfs.RestoredBetween(snapshot, takenAt, index) {
			t.Errorf("the restore from index %d to %d is not visible", snapshot, index)
		}
	}
}

// A revert or a truncation after the backup may have accepted the loss of the required mutation.
func TestLaterWritesEndARequiredSeq(t *testing.T) {
	for writtenAt, want := range map[dfs.Version]dfs.Seq{40: 100, 60: 0} {
		rec := chunks.Record{Replicas: []dfs.ServerID{1}, RequiredSeq: 100}
		(&Restoration{Backup: 50}).confirm(&rec, Found{Replicas: rec.Replicas, Written: true, WrittenAt: writtenAt})
		if rec.RequiredSeq != want {
			t.Errorf("a chunk that was written at %d requires seq %d, want %d", writtenAt, rec.RequiredSeq, want)
		}
	}
}

// A new field of the record survives a restore, unless this test lists it as counted.
func TestRestoreKeepsTheSettingsOfDirectories(t *testing.T) {
	var full schema.DirSums
	suite.Fill(&full)
	got := (&Restoration{}).dirSettings(full)
	if lost, want := suite.ZeroFields(&got), []string{"Sums", "Parent", "Link", "Height", "Huge"}; !slices.Equal(lost, want) {
		t.Errorf("a restore clears %q, want %q", lost, want)
	}
}
