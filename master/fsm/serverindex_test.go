package fsm

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master/chunks"
	"dfs/master/internal/state/invariant"
	dfsv1 "dfs/proto/dfs/v1"
)

func indexChunksCmd() *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_IndexChunks{IndexChunks: &dfsv1.IndexChunksCommand{}}}
}

// fileOn creates a file with n chunks on the given servers, and returns its inode.
func (m *machine) fileOn(name string, n int, servers ...uint64) uint64 {
	m.t.Helper()
	file := m.must(createCmd("/", name, 0o100644)).GetAttr().GetInode()
	for i := range int64(n) {
		m.must(&dfsv1.Command{Placement: servers, Op: &dfsv1.Command_AddChunk{AddChunk: &dfsv1.AddChunkRequest{Inode: file, Index: i}}})
	}
	return file
}

func (m *machine) moveChunk(id dfs.ChunkID, servers ...uint64) {
	m.t.Helper()
	var r chunks.Record
	m.inView(func(v *View) { r, _, _ = v.Chunk(id) })
	m.must(&dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: &dfsv1.ReconfigureCommand{
		Chunk: uint64(id), ExpectVersion: uint64(r.Version), Replicas: servers,
	}}})
}

// indexed checks the index against the records, and returns what it has for a server.
func (m *machine) indexed(server dfs.ServerID) (ids []dfs.ChunkID, complete bool) {
	m.t.Helper()
	m.inView(func(v *View) {
		var err error
		complete, err = v.ServerIndexComplete()
		err = errors.Join(err, invariant.ServerIndex(v.Records()), v.ServerChunks(server, 0, func(id dfs.ChunkID) bool {
			ids = append(ids, id)
			return true
		}))
		if err != nil {
			m.t.Fatal(err)
		}
	})
	return ids, complete
}

func truncateToZero(file uint64) *dfsv1.Command {
	return &dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Truncate{Truncate: &dfsv1.TruncateRequest{HandleInode: file}}}
}

func TestServerIndexFollowsTheRecords(t *testing.T) {
	m := newMachine(t)
	first := m.fileOn("a", 2, 1, 2, 3)
	m.fileOn("b", 1, 2, 3, 4)
	m.moveChunk(2, 2, 3, 4)
	expect := func(server dfs.ServerID, want ...dfs.ChunkID) {
		t.Helper()
		if got, complete := m.indexed(server); !complete || !slices.Equal(got, want) {
			t.Fatalf("server %d has %v (complete: %v), want %v", server, got, complete, want)
		}
	}
	expect(1, 1)
	expect(2, 1, 2, 3)
	expect(4, 2, 3)
	m.must(truncateToZero(first))
	expect(1)
	expect(4, 3)
}

// Records change on both sides of the backfill's position, and the master restarts in between.
func TestServerIndexIsBuiltWhileRecordsChange(t *testing.T) {
	m := newOldMachine(t)
	m.must(levelCmd(levelServerIndex - 1))
	const n = maxIndexKeys/3 + 20
	m.fileOn("old", n, 1, 2, 3)
	deleted := m.fileOn("deleted", 2, 1, 2, 3)
	if err := ResultError(m.apply(indexChunksCmd())); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Fatalf("below the level: %v", err)
	}
	m.must(levelCmd(levelServerIndex))
	if !m.must(indexChunksCmd()).GetMore() {
		t.Fatal("one command has indexed all chunks")
	}
	m.moveChunk(1, 2, 3, 4)
	m.moveChunk(n, 2, 3, 4)
	m.must(truncateToZero(deleted))
	m.fileOn("new", 1, 1)
	m.restart()
	if _, complete := m.indexed(1); complete {
		t.Fatal("the index is complete before the last command")
	}
	for range 2 { // the second command repeats the last one
		if m.must(indexChunksCmd()).GetMore() {
			t.Fatal("chunks are left")
		}
		if ids, complete := m.indexed(1); !complete || len(ids) != n-1 {
			t.Fatalf("server 1 has %d chunks (complete: %v), want %d", len(ids), complete, n-1)
		}
	}
}

// With the most replicas and the longest ids, the index's keys must not make a deletion too large
// for one transaction.
func TestDeletionsFitWithTheServerIndex(t *testing.T) {
	suite.Long(t)
	m := newMachine(t)
	m.index = 1 << 60
	var servers []uint64
	for i := range uint64(dfs.MaxReplication) {
		servers = append(servers, 1<<63+i)
	}
	var files []uint64
	for i := range 2 {
		files = append(files, m.fileOn(fmt.Sprint(i), maxDeletedChunks+200, servers...))
	}
	for m.must(truncateToZero(files[0])).GetMore() {
	}
	m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Remove{Remove: &dfsv1.RemoveRequest{Name: []byte("1")}}})
	reclaim := &dfsv1.ReclaimCommand{Inodes: files[1:], Limit: maxReclaimKeys}
	for m.must(&dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: reclaim}}).GetMore() {
	}
	if ids, _ := m.indexed(1 << 63); len(ids) > 0 {
		t.Fatalf("%d chunks are left", len(ids))
	}
}

func TestCheckServerIndexFindsDifferences(t *testing.T) {
	for name, damage := range map[string]func(m *machine){
		"a key too many": func(m *machine) { m.moveChunk(1, 1, 2) },
		"a missing key":  func(m *machine) { m.moveChunk(1, 1, 2, 3, 4) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.fileOn("a", 1, 1, 2, 3)
			m.fsm.rules.serverIndex = false
			damage(m)
			m.inView(func(v *View) {
				if err := invariant.ServerIndex(v.Records()); !errors.Is(err, dfserr.ErrCorrupt) {
					t.Fatalf("got %v", err)
				}
			})
		})
	}
}
