// Package chunks maintains the master's chunk records. A record says which part of a file a chunk
// holds, what its configuration is (version and replicas), and what its primary must do before the
// next write (store a seed or apply a truncation). A deleted chunk leaves a garbage record until
// its replicas are gone. The package is implementation.
//
// Like package namespace it is deterministic, and has no locks or goroutines. Each operation is a
// function of a Txn, an Env and its arguments. One that fails may have modified its Txn, which the
// caller must then discard. The package sees a file only through File; the caller has checked that
// the file exists and that the client may change it.
//
// # Invariants
//
//   - The key c/<inode>/<n> names a chunk whose record has that inode and index n. No two keys name
//     the same chunk.
//   - A record exists as long as its chunk has an owner or a pin, unless an administrator gives
//     the chunk up. No c/ key names an ownerless chunk.
//   - File.Chunks is the greatest n + 1, or 0.
//   - A record's version is the Raft index of the command that created its configuration, and only
//     grows. CutVersion is 0 or at most Version.
//   - A file never has both inline data and chunks.
//   - A chunk has either replicas or a complete stripe, and only one with replicas has an
//     incomplete stripe. A stripe's record exists exactly as long as its chunk's record names it.
//
// # Born chunks
//
// A chunk is born once its replicas are known to exist. From then on, a primary without a replica
// reports a loss instead of creating an empty one. A length beyond what the master knew can only
// come from replicas, so learning one marks the chunk born, as does a report of the primary (Done)
// or of a writer (Acknowledged).
//
// If a chunk is marked too early, a hole reads as a lost chunk. Until it is marked, the loss of all
// its replicas reads as a hole. A seed is dropped only in a step that also marks the chunk born.
//
// # Holes
//
// File.Holes is the number of bytes below the file's length that are known to be holes: chunks that
// do not exist, the range added by an extending truncation, the unwritten end of a chunk that is no
// longer the last, and holes that primaries have counted (Counted). Record.Holes is the part within
// one chunk. Unknown ranges count as data, so data is mistaken for a hole at most until the next
// count. The number is used only for st_blocks.
package chunks

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// MaxPerCommand bounds the chunks that one command deletes or changes. A command that needs more
// does part of the work and reports that more remains.
const MaxPerCommand = 2048

// Env is the context of an operation, besides the state and the arguments.
type Env struct {
	Now   int64     // the command's time, nanoseconds since the Unix epoch
	Index dfs.Index // the command's index, which becomes the version of the configurations that it creates
	// MaxDeleted bounds the chunks that one Truncate deletes. Zero means MaxPerCommand.
	MaxDeleted int
	// PinFactors makes pins keep their replication factors when that of the record changes.
	PinFactors bool
	// Supersedes makes the garbage of a complete stripe NotKept. It is set for FinishDecode.
	Supersedes bool
}

// File is the part of a regular file's inode that says where its bytes are. Inline is shared and
// never modified in place.
type File struct {
	Inode         dfs.InodeID
	Length        int64 // committed bytes; a lower bound while TailOpen
	ChunkSizeLog2 uint32
	Replication   uint32
	Inline        []byte // for a file without chunks; the rest up to Length reads as zeros
	TailOpen      bool
	Chunks        int64  // index of the last chunk + 1
	Holes         int64  // for a file with chunks; see the package comment
	Class         string // of the chunks that are added; it is not part of the inode
}

// ChunkSize returns the file's chunk size in bytes.
func (f *File) ChunkSize() int64 { return 1 << f.ChunkSizeLog2 }

// Record is the master's record of a chunk.
type Record struct {
	Inode    dfs.InodeID // 0 if the chunk is ownerless
	Index    int64       // the chunk's position in its file
	Version  dfs.Version
	Replicas []dfs.ServerID // primary first; empty only if the chunk is coded; not modified in place
	// Joining lists the members of Replicas that may lack writes acknowledged before they were
	// added, because no configuration with them is known to have been activated. At least one
	// replica is not joining. The slice is never modified in place.
	Joining         []dfs.ServerID
	NeedsActivation bool   // Version is not the chunk's first, and is not known to have been activated
	Replication     uint32 // the file's factor; for an ownerless chunk, the highest of its pins
	ChunkSizeLog2   uint32
	Birth           dfs.Index // index of the command that created the chunk
	Born            bool      // replicas are known to exist
	Seed            []byte    // bytes the primary stores at offset 0 before any other mutation
	TruncateLength  int64     // the length of the pending truncation, if CutVersion (the version that ordered it) is not 0
	TruncateVersion dfs.Version
	Holes           int64    // the chunk's part of File.Holes
	Counted         Mutation // the mutation after which Holes was counted
	RequiredSeq     dfs.Seq  // a log that ends earlier has lost recorded writes; 0 if unknown
	RequiredLength  int64    // so has the log of a shorter chunk

	// Pins are the snapshot indexes whose states the replicas must keep, ascending. The slice is
	// never modified in place.
	Pins []dfs.Index
	// PinReplication has the replication factor of each pin, or is empty if all equal Replication.
	// The slice is never modified in place.
	PinReplication []uint32
	Adoptable      dfs.Index // for an ownerless chunk: the pin whose state is also its last; 0 if none is known to be
	// The snapshots strictly between these two indexes have lost their state of the chunk.
	LostAfter, LostBefore dfs.Index

	Class     string      // the class of chunkservers on which the replicas or fragments belong
	Encoding  dfs.ChunkID // the incomplete stripe into which the chunk is being coded, or 0
	Coded     *Coding     // set if the chunk is erasure-coded
	Fragments *Fragments  // set if the record is that of a stripe, which is born once it is complete
}

// Mutation identifies one change of a chunk's bytes. Mutations are ordered by version, then by seq.
type Mutation struct {
	Version dfs.Version
	Seq     dfs.Seq
}

// Before reports whether m is earlier than o.
func (m Mutation) Before(o Mutation) bool {
	return m.Version < o.Version || m.Version == o.Version && m.Seq < o.Seq
}

// Garbage is the record of a deleted chunk whose replicas may still exist.
type Garbage struct {
	Replicas  []dfs.ServerID
	Version   dfs.Version
	DeletedAt int64 // or NotKept
}

// NotKept is the time of deletion of a stripe whose servers must delete its fragments at once. No
// restore can need an incomplete stripe, and none must find one that replicas have superseded: it
// could not tell that the chunk has been written since.
const NotKept = -1

// Totals holds this package's counters and the next chunk id.
type Totals struct {
	NextChunk dfs.ChunkID
	Chunks    int64
	Garbage   int64

	Stripes       int64 // complete or not; they do not count as chunks
	CodedChunks   int64
	CodedBytes    int64 // the sum of the lengths of the coded chunks
	FragmentBytes int64 // the sum of the lengths of their fragments
}

// Txn gives access to the state. A getter's bool reports whether the value exists, and an error
// means that the state could not be read. Setters cannot fail, and may retain their arguments.
type Txn interface {
	Chunk(id dfs.ChunkID) (Record, bool, error)
	SetChunk(id dfs.ChunkID, r Record)
	DeleteChunk(id dfs.ChunkID)
	// FileChunk returns the chunk at an index of a file.
	FileChunk(inode dfs.InodeID, index int64) (dfs.ChunkID, bool, error)
	// SetFileChunk and DeleteFileChunk add a pin to the record of the chunk that was at the index,
	// if a snapshot holds it.
	SetFileChunk(inode dfs.InodeID, index int64, id dfs.ChunkID)
	DeleteFileChunk(inode dfs.InodeID, index int64)
	// FileChunks calls fn for a file's chunks in ascending order, starting at index from, until fn
	// returns false. Changes made by the running command may not be visible.
	FileChunks(inode dfs.InodeID, from int64, fn func(index int64, id dfs.ChunkID) bool) error
	SetGarbage(index dfs.Index, id dfs.ChunkID, g Garbage)
	Garbage(index dfs.Index, id dfs.ChunkID) (Garbage, bool, error)
	DeleteGarbage(index dfs.Index, id dfs.ChunkID)
	ChunkTotals() (Totals, error)
	SetChunkTotals(Totals)
}

// get reads a chunk's record, or returns ErrNotExist.
func get(tx Txn, id dfs.ChunkID) (Record, error) {
	r, ok, err := tx.Chunk(id)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id)
	}
	return r, err
}

// at reads the chunk at an index of a file; ok is false for a hole.
func at(tx Txn, inode dfs.InodeID, index int64) (dfs.ChunkID, Record, bool, error) {
	id, ok, err := tx.FileChunk(inode, index)
	if err != nil || !ok {
		return 0, Record{}, false, err
	}
	r, ok, err := tx.Chunk(id)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s of inode %d has no record", id, inode)
	}
	return id, r, err == nil, err
}

// checkReplicas returns an error unless replicas is a valid member list for a configuration.
func checkReplicas(replicas []dfs.ServerID) error {
	if len(replicas) == 0 {
		return dfserr.Errorf(dfserr.ErrTooFewReplicas, "a chunk with no server")
	}
	if len(replicas) > dfs.MaxReplication {
		return dfserr.Errorf(dfserr.ErrInvalid, "a chunk on %d servers, the limit is %d", len(replicas), dfs.MaxReplication)
	}
	for i, s := range replicas {
		if slices.Contains(replicas[:i], s) {
			return dfserr.Errorf(dfserr.ErrInvalid, "a chunk twice on server %s", s)
		}
		if s == 0 {
			return dfserr.Errorf(dfserr.ErrInvalid, "a chunk on server 0")
		}
	}
	return nil
}

// allocate creates the chunk at an index of a file, with seed as its only data. span is the number
// of its bytes that lie below the file's length.
func allocate(tx Txn, env Env, f *File, index int64, replicas []dfs.ServerID, seed []byte, span int64) (dfs.ChunkID, Record, error) {
	t, err := tx.ChunkTotals()
	if err != nil {
		return 0, Record{}, err
	}
	id := t.NextChunk
	t.NextChunk++
	t.Chunks++
	tx.SetChunkTotals(t)
	r := Record{
		Inode: f.Inode, Index: index, Version: dfs.Version(env.Index), Replicas: replicas, Replication: f.Replication,
		ChunkSizeLog2: f.ChunkSizeLog2, Birth: env.Index, Seed: seed, Holes: max(0, span-int64(len(seed))), Class: f.Class,
	}
	tx.SetChunk(id, r)
	tx.SetFileChunk(f.Inode, index, id)
	return id, r, nil
}

// discard takes a chunk from its file, and returns the record that it had. A chunk with pins
// becomes ownerless. Any other is deleted.
func discard(tx Txn, env Env, inode dfs.InodeID, index int64, id dfs.ChunkID) (Record, error) {
	before, ok, err := tx.Chunk(id)
	if err != nil {
		return Record{}, err
	}
	if !ok {
		return Record{}, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s of inode %d has no record", id, inode)
	}
	tx.DeleteFileChunk(inode, index)
	r, err := get(tx, id)
	if err != nil {
		return Record{}, err
	}
	if len(r.Pins) == 0 {
		return before, destroy(tx, env, id, &r)
	}
	r.Disown()
	if len(r.Pins) > len(before.Pins) {
		r.Adoptable = r.Pins[len(r.Pins)-1]
	}
	tx.SetChunk(id, r)
	return before, nil
}

// destroy replaces a chunk's record, and that of its stripe, by garbage records. That of a coded
// chunk lists the fragment servers, because a truncation must stop them from answering for it.
func destroy(tx Txn, env Env, id dfs.ChunkID, r *Record) error {
	tx.DeleteChunk(id)
	tx.SetGarbage(env.Index, id, Garbage{Replicas: r.Members(), Version: r.Version, DeletedAt: env.Now})
	if err := r.dropCoding(tx, env); err != nil {
		return err
	}
	return changeTotals(tx, func(t *Totals) { t.Chunks, t.Garbage = t.Chunks-1, t.Garbage+1 })
}

// markBornByLength marks a chunk born if length proves that it has replicas, and reports whether it
// changed r. The length must reach into the chunk and exceed the recorded one. A recorded length
// proves nothing, because the file may have been extended without a write.
func markBornByLength(f *File, r *Record, length int64) bool {
	return length > f.Length && length > r.Index<<r.ChunkSizeLog2 && markBorn(r)
}

// markBorn marks a chunk born and drops its seed. It reports whether it changed r.
func markBorn(r *Record) bool {
	if r.Born {
		return false
	}
	r.Born, r.Seed = true, nil
	return true
}

// Added is the result of Add.
type Added struct {
	Chunk  dfs.ChunkID
	Record Record
	New    bool
}

// Add creates the chunk at an index of a file on the given replicas, primary first, unless it
// exists. Inline data becomes the seed of chunk 0, which is created as well if index is not 0. A
// new last chunk opens the tail. tailLength is the file length that the proposer got from the
// primary of the previous last chunk, or 0; Add commits it.
//
// Errors: ErrInvalid for a negative index or invalid replicas; ErrFileTooLarge beyond
// dfs.MaxFileLength; ErrTooFewReplicas if replicas is empty.
func Add(tx Txn, env Env, f *File, index int64, replicas []dfs.ServerID, tailLength int64) (Added, error) {
	if index < 0 {
		return Added{}, dfserr.Errorf(dfserr.ErrInvalid, "chunk %d of inode %d", index, f.Inode)
	}
	if index >= dfs.MaxFileLength>>f.ChunkSizeLog2 {
		return Added{}, dfserr.Errorf(dfserr.ErrFileTooLarge, "chunk %d of inode %d", index, f.Inode)
	}
	if id, r, ok, err := at(tx, f.Inode, index); err != nil || ok {
		return Added{Chunk: id, Record: r}, err
	}
	if err := checkReplicas(replicas); err != nil {
		return Added{}, err
	}
	var seed []byte
	if f.Chunks == 0 {
		f.Holes = f.Length - int64(len(f.Inline))
		seed, f.Inline = f.Inline, nil
		if len(seed) > 0 && index > 0 {
			if _, _, err := allocate(tx, env, f, 0, replicas, seed, f.ChunkSize()); err != nil {
				return Added{}, err
			}
			seed = nil
		}
	}
	span := f.ChunkSize() // bytes of the chunk that lie below the file's length
	if index >= f.Chunks {
		if err := closeTail(tx, f, tailLength); err != nil {
			return Added{}, err
		}
		if err := leaveTail(tx, f, index); err != nil {
			return Added{}, err
		}
		span = min(span, max(0, f.Length-index<<f.ChunkSizeLog2))
		f.Chunks, f.TailOpen = index+1, true
	}
	id, r, err := allocate(tx, env, f, index, replicas, seed, span)
	return Added{Chunk: id, Record: r, New: true}, err
}

// closeTail records the file length that the primary of an open tail reported.
func closeTail(tx Txn, f *File, length int64) error {
	if !f.TailOpen || f.Chunks == 0 || length <= 0 {
		return nil
	}
	id, r, ok, err := at(tx, f.Inode, f.Chunks-1)
	if err != nil {
		return err
	}
	if ok && markBornByLength(f, &r, length) {
		tx.SetChunk(id, r)
	}
	f.Length = max(f.Length, min(length, f.Chunks<<f.ChunkSizeLog2))
	return nil
}

// Reconfigure commits a new configuration of a chunk. Errors: ErrNotExist; ErrStaleVersion if the
// chunk's version is not expect; ErrTooFewReplicas or ErrInvalid for invalid replicas; ErrNoReplica
// if all of them would be joining. It refuses coded chunks and stripes with ErrInvalid, because an
// activation would overwrite their fragments with one another.
func Reconfigure(tx Txn, env Env, id dfs.ChunkID, expect dfs.Version, replicas []dfs.ServerID) (Record, error) {
	r, err := expected(tx, id, expect)
	if err != nil {
		return Record{}, err
	}
	if !r.Replicated() {
		return Record{}, dfserr.Errorf(dfserr.ErrInvalid, "reconfigure chunk %s: it is erasure-coded", id)
	}
	if err := checkReplicas(replicas); err != nil {
		return Record{}, err
	}
	var joining []dfs.ServerID
	for _, s := range replicas {
		if !slices.Contains(r.Replicas, s) || slices.Contains(r.Joining, s) {
			joining = append(joining, s)
		}
	}
	if len(joining) == len(replicas) {
		return Record{}, dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s: none of the servers wanted is known to have all of its data", id)
	}
	r.Replicas, r.Joining = replicas, joining
	err = r.advance(tx, env)
	tx.SetChunk(id, r)
	return r, err
}

// SetClass changes the class to which a chunk belongs, together with its complete stripe. The
// version stays, because no replica has to know. Errors: ErrNotExist; ErrInvalid for a stripe's id.
func SetClass(tx Txn, id dfs.ChunkID, class string) error {
	if id.IsStripe() {
		return dfserr.Errorf(dfserr.ErrInvalid, "stripe %s has the class of its chunk", id)
	}
	r, err := get(tx, id)
	if err != nil {
		return err
	}
	r.Class = class
	tx.SetChunk(id, r)
	if r.Coded == nil {
		return nil
	}
	stripe, err := get(tx, r.Coded.ID)
	if err == nil {
		stripe.Class = class
		tx.SetChunk(r.Coded.ID, stripe)
	}
	return err
}

// NeedsSeed reports whether the chunk has a seed, and too few replicas to do without it.
func (r *Record) NeedsSeed(minReplicas int) bool {
	return len(r.Seed) > 0 && len(r.Replicas) < dfs.MinReplicas(int(max(1, r.Replication)), minReplicas)
}

// Done lists what a primary is known to have done. Zero fields change nothing.
type Done struct {
	TruncateVersion dfs.Version // it applied the truncation ordered at this version
	SeedStored      bool
	Born            bool        // it created all replicas
	Activated       dfs.Version // it activated the configuration with this version
}

// RecordDone records a primary's progress: a truncation ("cut"), a stored seed or an activation. It
// ignores a truncation that is not pending, and an Activated other than the current version.
// Errors: ErrNotExist.
func RecordDone(tx Txn, id dfs.ChunkID, d Done) (Record, error) {
	r, err := get(tx, id)
	if err != nil || !r.Replicated() {
		return r, err
	}
	changed := false
	if d.TruncateVersion != 0 && r.TruncateVersion == d.TruncateVersion {
		r.TruncateVersion, r.TruncateLength, changed = 0, 0, true
		r.RequiredSeq = 0 // the truncation may have removed what was lost
	}
	if d.SeedStored && len(r.Seed) > 0 {
		r.Seed, r.Born, changed = nil, true, true
	}
	if d.Born && !r.Born && len(r.Seed) == 0 {
		r.Born, changed = true, true
	}
	if d.Activated == r.Version && r.NeedsActivation {
		r.Joining, r.NeedsActivation, changed = nil, false, true
	}
	if changed {
		tx.SetChunk(id, r)
	}
	return r, nil
}

// Reclaim deletes up to limit chunks of an orphan, starting at index from; earlier chunks are
// already deleted. It returns the number deleted and the index to continue at, or -1 if none
// remain.
func Reclaim(tx Txn, env Env, inode dfs.InodeID, from int64, limit int) (deleted int, next int64, err error) {
	refs, more, err := list(tx, inode, from, limit)
	if err != nil {
		return 0, 0, err
	}
	for _, ref := range refs {
		if _, err := discard(tx, env, inode, ref.index, ref.id); err != nil {
			return 0, 0, err
		}
		next = ref.index + 1
	}
	if !more {
		next = -1
	}
	return len(refs), next, nil
}

type fileChunk struct {
	index int64
	id    dfs.ChunkID
}

// list returns up to limit chunks of a file, starting at index from, and whether there are more.
func list(tx Txn, inode dfs.InodeID, from int64, limit int) (refs []fileChunk, more bool, err error) {
	err = tx.FileChunks(inode, from, func(index int64, id dfs.ChunkID) bool {
		if len(refs) >= limit {
			more = true
			return false
		}
		refs = append(refs, fileChunk{index, id})
		return true
	})
	return refs, more, err
}

// GarbageDone deletes a garbage record whose replicas are gone. A missing record is ignored.
func GarbageDone(tx Txn, index dfs.Index, id dfs.ChunkID) error {
	_, ok, err := tx.Garbage(index, id)
	if err != nil || !ok {
		return err
	}
	tx.DeleteGarbage(index, id)
	return changeTotals(tx, func(t *Totals) { t.Garbage-- })
}
