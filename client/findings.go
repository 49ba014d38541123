package client

import (
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Finding is one problem that Fsck found.
type Finding struct {
	Path       string
	Inode      InodeID
	Chunk      ChunkID
	Index      int64    // of the chunk in the file
	Problem    string   // "missing", "under-replicated", "corrupt", OpenForWrite, GivenUp, Storage, Misplaced or Cut
	Live, Want int      // replicas; a coded chunk that can lose n more fragments counts as having n+1
	Length     int64    // of the file, bytes
	Left       *Remains // set for a chunk with no good replica, if the leader reports it

	Snapshot  Index // the snapshot into which Path leads; 0 for the live tree
	Ownerless bool  // only snapshots need the chunk
	StateLost bool  // the snapshot has lost its state of the chunk, whatever replicas there are

	Code      Code   // zero unless the chunk is erasure-coded
	Fragments int    // the good fragments of a coded chunk
	Class     string // the class of chunkservers on which the chunk belongs
	// CodedChunks and OutsideClass count the chunks of a file with the problem Storage.
	CodedChunks, OutsideClass int64

	Margin *Margin // set for the problem Misplaced

	StoredLength int64 // for the problem Cut: the size that the file has by its replicas
}

// Remains describes what is left of a chunk that has no good replica, or too few good fragments.
type Remains struct {
	Replicas []Remnant // best first; includes those that the leader is waiting for
	// Revertible says that no better replica will return, so Admin.RevertFile can continue with the
	// best of these, or without the chunk's data if none can be read.
	Revertible bool
}

// Remnant is a replica, or a chunkserver that may have one.
type Remnant struct {
	Server ServerID
	Addr   string
	// State is the chunkserver's state: "live", "returning" (its chunk report is outstanding),
	// "away" or "dead".
	State string
	// Worth is the replica state, or the last known one if the chunkserver is not live:
	//   - "whole": no defect is known.
	//   - "short": unsynced; it may lack the last writes that were not synced.
	//   - "damaged": corrupt; some bytes cannot be read.
	//   - "stuck": read-only; its disk accepts no writes.
	//   - "old": stale, or of unknown age.
	//   - "lost": missing.
	Worth   string
	HeardAt time.Time // when the leader last heard from the chunkserver; zero if unknown
}

func remnantOf(r *dfsv1.Remnant) Remnant {
	out := Remnant{Server: dfs.ServerID(r.GetServer()), Addr: r.GetAddr(), State: r.GetState(), Worth: r.GetWorth()}
	if r.GetHeardAtNs() > 0 {
		out.HeardAt = time.Unix(0, r.GetHeardAtNs())
	}
	return out
}

// FsckTotals is what Fsck counted. The numbers of chunks include the erasure-coded ones, but
// Replicas and MissingReplicas do not include their fragments.
type FsckTotals struct {
	Bytes               int64 `json:"bytes"`
	Directories         int64 `json:"directories"`
	Files               int64 `json:"files"`
	Symlinks            int64 `json:"symlinks"`
	Chunks              int64 `json:"chunks"`
	MissingChunks       int64 `json:"missing_chunks"`
	MissingFiles        int64 `json:"missing_files"`
	MissingBytes        int64 `json:"missing_bytes"`
	UnderReplicated     int64 `json:"under_replicated"`
	OverReplicated      int64 `json:"over_replicated"`
	CorruptChunks       int64 `json:"corrupt_chunks"`
	MissingReplicas     int64 `json:"missing_replicas"`
	Replicas            int64 `json:"replicas"`
	DefaultReplication  int   `json:"default_replication"`
	LiveServers         int64 `json:"live_servers"`
	Racks               int64 `json:"racks"`
	MinimallyReplicated int64 `json:"minimally_replicated"`

	CodedChunks        int64 `json:"coded_chunks"`
	CodedBytes         int64 `json:"coded_bytes"` // the part of Bytes that is in coded chunks
	CodedFiles         int64 `json:"coded_files"` // those with at least one coded chunk
	Fragments          int64 `json:"fragments"`   // the good ones
	MissingFragments   int64 `json:"missing_fragments"`
	DegradedChunks     int64 `json:"degraded_chunks"`      // the coded ones among UnderReplicated
	MissingCodedChunks int64 `json:"missing_coded_chunks"` // the coded ones among MissingChunks
	OutsideClass       int64 `json:"outside_class"`        // chunks with a replica or fragment outside their class
	OutsideClassBytes  int64 `json:"outside_class_bytes"`

	Misplaced      int64 `json:"misplaced"`       // chunks with the problem Misplaced
	MisplacedCoded int64 `json:"misplaced_coded"` // the coded ones among them

	CutFiles int64 `json:"cut_files"` // files with the problem Cut
}

func findingOf(f *dfsv1.FsckReply_Finding) Finding {
	found := Finding{
		Path: string(f.GetPath()), Inode: dfs.InodeID(f.GetInode()), Chunk: dfs.ChunkID(f.GetChunk()), Index: f.GetIndex(),
		Problem: f.GetProblem(), Live: int(f.GetLive()), Want: int(f.GetWant()), Length: f.GetLength(),
		Snapshot: Index(f.GetSnapshot()), Ownerless: f.GetOwnerless(), StateLost: f.GetStateLost(),
		Code: Code{Data: int(f.GetDataFragments()), Parity: int(f.GetParityFragments())}, Fragments: int(f.GetFragments()),
		Class: dfs.ClassName(f.GetClass()), CodedChunks: f.GetCodedChunks(), OutsideClass: f.GetOutsideClass(),
		Margin: marginOf(f.GetMargin()), StoredLength: f.GetStoredLength(),
	}
	if len(f.GetLeft()) > 0 {
		found.Left = &Remains{Revertible: f.GetRevertible()}
	}
	for _, r := range f.GetLeft() {
		found.Left.Replicas = append(found.Left.Replicas, remnantOf(r))
	}
	return found
}

func totalsOf(t *dfsv1.FsckReply_Totals) *FsckTotals {
	return &FsckTotals{
		Bytes: t.GetBytes(), Directories: t.GetDirectories(), Files: t.GetFiles(), Symlinks: t.GetSymlinks(), Chunks: t.GetChunks(),
		MissingChunks: t.GetMissingChunks(), MissingFiles: t.GetMissingFiles(), MissingBytes: t.GetMissingBytes(),
		UnderReplicated: t.GetUnderReplicated(), OverReplicated: t.GetOverReplicated(), CorruptChunks: t.GetCorruptChunks(),
		Replicas: t.GetReplicas(), MissingReplicas: t.GetMissingReplicas(), MinimallyReplicated: t.GetMinimallyReplicated(),
		DefaultReplication: int(t.GetDefaultReplication()), LiveServers: t.GetLiveServers(), Racks: t.GetRacks(),
		CodedChunks: t.GetCodedChunks(), CodedBytes: t.GetCodedBytes(), CodedFiles: t.GetCodedFiles(), Fragments: t.GetFragments(),
		MissingFragments: t.GetMissingFragments(), DegradedChunks: t.GetDegradedChunks(), MissingCodedChunks: t.GetMissingCodedChunks(),
		OutsideClass: t.GetOutsideClass(), OutsideClassBytes: t.GetOutsideClassBytes(),
		Misplaced: t.GetMisplaced(), MisplacedCoded: t.GetMisplacedCoded(), CutFiles: t.GetCutFiles(),
	}
}
