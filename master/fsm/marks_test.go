package fsm

import (
	"errors"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

const markedLength = 9000

// markedFile is the file /f. Its chunk has markedLength bytes, from the unsynced mutation 1.
type markedFile struct {
	*machine
	inode, chunk uint64
}

func newMarkedFile(t *testing.T) markedFile {
	f := markedFile{machine: newMachine(t)}
	f.inode = f.mkfile("/", "f")
	f.chunk = f.addChunk(f.inode, 0, 0).GetChunk()
	f.closeAfter(1)
	return f
}

func (f markedFile) version() uint64 { return uint64(f.records()[dfs.ChunkID(f.chunk)].Version) }

func (f markedFile) mark() *dfsv1.UnsyncedChunk {
	v := f.view()
	defer v.Close()
	mark, err := v.MarkOf(dfs.InodeID(f.inode))
	if err != nil {
		f.t.Fatal(err)
	}
	return mark.Chunk(dfs.ChunkID(f.chunk))
}

func (f markedFile) closeAfter(seq uint64) {
	f.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
		Inode: f.inode, Length: markedLength, Chunk: f.chunk, Version: f.version(), Modified: true, Closing: true,
		Counts: []*dfsv1.HoleCount{{Chunk: f.chunk, Version: f.version(), Seq: seq, ChunkLength: markedLength}},
	}}})
}

func (f markedFile) reportSynced(version, seq uint64) {
	f.must(&dfsv1.Command{Op: &dfsv1.Command_Synced{Synced: &dfsv1.SyncedCommand{Files: []*dfsv1.SyncedCommand_File{{
		Inode: f.inode, Chunks: []*dfsv1.SyncedCommand_Chunk{{Chunk: f.chunk, Version: version, Seq: seq, Length: markedLength}},
	}}}}})
}

// reconfigure gives the chunk a new version, and accepts a loss unless survivor is nil.
func (f markedFile) reconfigure(survivor *dfsv1.SurvivingLog) {
	f.must(&dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: &dfsv1.ReconfigureCommand{
		Chunk: f.chunk, ExpectVersion: f.version(), Replicas: []uint64{11, 12, 13}, Survivor: survivor,
	}}})
}

// cut cuts the file as if the chunk had lost all bytes.
func (f markedFile) cut(version uint64) error {
	return ResultError(f.apply(&dfsv1.Command{Op: &dfsv1.Command_CutFile{CutFile: &dfsv1.CutFileCommand{Chunk: f.chunk, ExpectVersion: version}}}))
}

func TestSyncOfAnEarlierVersionLeavesTheMark(t *testing.T) {
	f := newMarkedFile(t)
	earlier := f.version()
	f.reconfigure(nil)
	if f.reportSynced(earlier, 1); f.mark() == nil {
		t.Error("the sync of an earlier version has cleared the mark")
	}
	if f.reportSynced(f.version(), 1); f.mark() != nil {
		t.Errorf("the sync of the current version leaves the mark %v", f.mark())
	}
}

func TestNewMarkKnowsWhatWasSynced(t *testing.T) {
	f := newMarkedFile(t)
	f.reportSynced(f.version(), 1)
	if f.closeAfter(2); !f.mark().GetLogSynced() || f.mark().GetSyncedSeq() != 1 {
		t.Errorf("the mark is %v", f.mark())
	}
}

func TestCutNeedsTheExaminedVersion(t *testing.T) {
	f := newMarkedFile(t)
	earlier := f.version()
	f.reconfigure(nil)
	if err := f.cut(earlier); !errors.Is(err, dfserr.ErrStaleVersion) || f.attr("/f").GetChunks() != 1 {
		t.Fatalf("the cut of an earlier version returns %v, and leaves %v", err, f.attr("/f"))
	}
	if err := f.cut(f.version()); err != nil || f.attr("/f").GetChunks() != 0 {
		t.Errorf("the cut returns %v, and leaves %v", err, f.attr("/f"))
	}
}

func TestCutKeepsALengthThatWasSet(t *testing.T) {
	const length = 2 * dfs.DefaultChunkSize
	f := newMarkedFile(t)
	f.must(truncateCmd(f.inode, length, 0))
	add := addChunkCmd(f.inode, 1, 0, 11, 12, 13)
	add.GetAddChunk().Appended, add.GetAddChunk().AppendedVersion = markedLength, uint64(f.version())
	f.must(add)
	if err := f.cut(f.version()); err != nil || f.attr("/f").GetLength() != length {
		t.Errorf("the cut returns %v, and leaves %v", err, f.attr("/f"))
	}
}

// A snapshot cannot sync a chunk whose servers are dead. It must not show older bytes afterwards.
func TestSnapshotOfLostWritesLosesItsChunk(t *testing.T) {
	f := newMarkedFile(t)
	f.closeAfter(2)
	snapshot := f.take(f.attr("/").GetInode())
	f.reconfigure(&dfsv1.SurvivingLog{Exists: true, Seq: 1, Length: markedLength})
	if r := f.records()[dfs.ChunkID(f.chunk)]; snapshot <= r.LostAfter || snapshot >= r.LostBefore {
		t.Errorf("snapshot %d can still read the chunk %+v", snapshot, r)
	}
}

// rsync skips a file whose length and second of modification are unchanged.
func TestLostOverwriteChangesTheModificationTime(t *testing.T) {
	f := newMarkedFile(t)
	f.closeAfter(2)
	modified := func() int64 { return time.Unix(0, f.attr("/f").GetMtimeNs()).Unix() }
	before := modified()
	f.reconfigure(&dfsv1.SurvivingLog{Exists: true, Seq: 1, Length: markedLength})
	if modified() <= before {
		t.Errorf("the modification time goes from second %d to %d", before, modified())
	}
}
