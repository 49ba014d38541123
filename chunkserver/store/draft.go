package store

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file has what erasure coding needs of the store (docs/format/stripes.md): the state of a log
// without its data, and logs that are made from bytes instead of mutations. Such a log looks as if
// it had just been compacted.

// Summary describes the mutations of a log as a whole.
type Summary struct {
	Length       int64 // of the chunk
	LastVersion  dfs.Version
	LastSeq      dfs.Seq
	TruncVersion dfs.Version
	Newest       dfs.Version // the highest effective version
}

// MaxStateBytes bounds the length of Image.State.
const MaxStateBytes = maxBasePayload

// Image is what a log has besides the chunk's bytes, at one instant.
type Image struct {
	Summary
	// State has the writers' table. It is the same for all logs with the same mutations.
	State     []byte
	Version   dfs.Version
	Committed bool // all mutations are known to be committed
	Sparse    bool // the chunk has holes
}

// Image describes the log. It reads no data.
func (r *Replica) Image() (Image, error) {
	o, err := r.acquire()
	if err != nil {
		return Image{}, err
	}
	defer r.release()
	o.mu.RLock()
	defer o.mu.RUnlock()
	if err := o.checkIntactLocked(); err != nil {
		return Image{}, err
	}
	x := o.x
	sum := Summary{x.length, x.lastMutationVersion(), x.lastSeq, x.truncVersion, x.newest}
	return Image{sum, sum.encodeState(x.writers), x.version, x.committed == x.lastSeq, x.extents.live < x.length}, nil
}

// encodeState returns Image.State.
func (s Summary) encodeState(writers *writerTable) []byte {
	var e encoder
	for _, n := range s.inState() {
		e.u64(n)
	}
	writers.encode(&e)
	return e.b
}

// inState returns the numbers with which Image.State begins. Newest is not among them, because a
// replica that an earlier release has compacted may have a higher one than the others.
func (s Summary) inState() [4]uint64 {
	return [4]uint64{uint64(s.Length), uint64(s.LastVersion), uint64(s.LastSeq), uint64(s.TruncVersion)}
}

// Draft is a new log under a temporary name. The caller adds all its bytes, seals it and commits
// it, and must call Abort unless it calls Commit. A Draft is not safe for concurrent use.
type Draft struct {
	rc        *Receiver
	inReserve bool // it holds the token of Store.reserveUse
}

// DraftFragment begins a log of length bytes for a stripe. With useReserve, it takes up to half of
// a disk's reserve if it must, and then waits until no other Draft does. It returns ErrStaleVersion
// if the store has a log of the stripe with a higher version, and otherwise the errors of Receive.
func (s *Store) DraftFragment(ctx context.Context, id dfs.ChunkID, version dfs.Version, length int64, useReserve bool) (*Draft, error) {
	x, err := baseIndex(id, Summary{Length: length, LastVersion: 1, LastSeq: 1, Newest: 1}, version)
	if err != nil {
		return nil, err
	}
	return s.draft(ctx, id, x, useReserve)
}

// DraftReplica begins a log that has the summary and the state of an Image, and the version and
// the pins of a later configuration. It returns ErrCorrupt if the state does not belong to the
// summary, and otherwise the errors of DraftFragment. Without a state the log has only lostWriters.
func (s *Store) DraftReplica(ctx context.Context, id dfs.ChunkID, of Image, pins []dfs.Index) (*Draft, error) {
	x, err := baseIndex(id, of.Summary, of.Version)
	if err != nil {
		return nil, err
	}
	if of.State == nil {
		x.writers.put(lostWriters, uint64(of.LastVersion), done{})
		of.State = of.encodeState(x.writers)
	}
	d := decoder{b: of.State}
	for _, n := range of.inState() {
		if d.u64() != n {
			d.fail("the state is that of other mutations")
		}
	}
	x.writers, x.pins = decodeWriters(&d), pinSet(nil).with(pins)
	if err := d.finish(); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "decode chunk %v: %v", id, err)
	}
	return s.draft(ctx, id, x, false)
}

// baseIndex returns the state of a log that has merged all its mutations.
func baseIndex(id dfs.ChunkID, sum Summary, version dfs.Version) (*index, error) {
	if id == 0 || sum.Length <= 0 || sum.Length > dfs.MaxChunkSize || sum.LastSeq == 0 || sum.LastVersion == 0 || sum.LastVersion >= version {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "log of chunk %v with version %d, %d bytes and mutation %d of version %d",
			id, version, sum.Length, sum.LastSeq, sum.LastVersion)
	}
	return &index{
		version: version, lastSeq: sum.LastSeq, length: sum.Length, truncVersion: sum.TruncVersion, newest: sum.Newest,
		epochs: []Epoch{{sum.LastVersion, sum.LastSeq}, {version, sum.LastSeq + 1}}, writers: new(writerTable),
	}, nil
}

// draft begins a log with the base and the pins of x.
func (s *Store) draft(ctx context.Context, id dfs.ChunkID, x *index, useReserve bool) (*Draft, error) {
	if r, err := s.Replica(id); err == nil {
		if old, err := r.State(); err == nil && old.Version > x.version {
			return nil, errNewerLog(id, old.Version, x.version)
		}
	}
	base := x.encodeBase()
	need := x.length + x.length/256 + int64(len(base)+8*len(x.pins)) + 4*dfs.KiB
	d := new(Draft)
	var err error
	if d.rc, err = s.Receive(id, ReceiveOptions{Whole: true, Size: need}); useReserve && errors.Is(err, dfserr.ErrNoSpace) {
		d.rc, err = s.receiveInReserve(ctx, id, need)
		d.inReserve = true
	}
	if err != nil {
		return nil, err
	}
	rc := d.rc
	if err = rc.beginLog(x.version); err == nil {
		err = rc.b.add(&record{
			typ: recBase, version: x.version, seq: x.lastSeq, effective: x.storedNewest(), payloadLen: len(base), crcs: []uint32{dfs.CRC(base)},
		}, base)
	}
	if err == nil {
		err = rc.b.configure(x.version, x.pins)
	}
	if err != nil {
		d.Abort()
		return nil, err
	}
	return d, nil
}

func errNewerLog(id dfs.ChunkID, has, wanted dfs.Version) error {
	return dfserr.Errorf(dfserr.ErrStaleVersion, "replace the log of chunk %v with version %d: it has version %d", id, wanted, has)
}

// receiveInReserve is Receive for a whole log that may take half of a disk's reserve, but none of
// what a master needs. After a success the caller holds the token of reserveUse.
func (s *Store) receiveInReserve(ctx context.Context, id dfs.ChunkID, need int64) (*Receiver, error) {
	select {
	case s.reserveUse <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	err := dfserr.Errorf(dfserr.ErrNoSpace, "no disk has %d bytes free beyond half of its reserve", need)
	for _, d := range s.disks {
		if d.closedToData() != nil || d.hung() {
			continue
		}
		l, lendErr := d.lendBeyond(max(d.reserved()/2, d.masterReserve.Load()), need)
		if lendErr != nil {
			continue
		}
		r, _ := s.Replica(id) // nil if there is none
		if err = s.beginCopy(id, r, d); err == nil {
			return &Receiver{s: s, id: id, whole: true, d: d, loan: l, r: r}, nil
		}
		l.repay()
		break
	}
	<-s.reserveUse
	return nil, err
}

// Add writes the next bytes, at most dfs.FrameSize. It keeps crcs, which are as in Mutation, and
// leaves it to Seal to compare them with data. Errors: ErrInvalid, ErrNoSpace, ErrDiskFailed.
func (d *Draft) Add(data [][]byte, crcs []uint32) error {
	b, n := d.rc.b, int64(0)
	for _, piece := range data {
		n += int64(len(piece))
	}
	x := b.x
	off := x.extents.live
	if n == 0 || n > dfs.FrameSize || off+n > x.length || len(crcs) != dfs.BlockPieces(off, n) {
		return dfserr.Errorf(dfserr.ErrInvalid, "chunk %v: %d bytes with %d checksums at %d of %d", d.rc.id, n, len(crcs), off, x.length)
	}
	if err := b.d.failed(); err != nil {
		return err
	}
	r := record{typ: recExtent, version: x.version, seq: x.lastSeq, off: off, len: n, payloadLen: int(n), crcs: crcs}
	if err := b.write(&r, data); err != nil {
		return err
	}
	x.apply(&r)
	return nil
}

// Seal makes the log durable and reads it back. It returns ErrCorrupt if bytes are missing or do
// not match their checksums.
func (d *Draft) Seal(ctx context.Context) error {
	rc, x := d.rc, d.rc.b.x
	if x.extents.live != x.length {
		return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: the new log has %d of %d bytes", rc.id, x.extents.live, x.length)
	}
	if err := rc.b.sync(); err != nil {
		return err
	}
	if err := rc.b.log.verifyAll(ctx, x.end, nil); err != nil {
		return err
	}
	rc.sealed, rc.end = true, &record{seq: x.lastSeq, committed: x.lastSeq}
	return nil
}

// Commit durably puts a sealed log in the place of any earlier one. It returns ErrStaleVersion if
// that has a higher version, and ErrBusy if it was removed meanwhile.
func (d *Draft) Commit() (*Replica, error) {
	defer d.Abort()
	r, err := d.rc.Commit()
	if err == nil {
		r.SetCaughtUp(0)
	}
	return r, err
}

// Abort removes the log. After Commit it does nothing.
func (d *Draft) Abort() {
	d.rc.Abort()
	if d.inReserve {
		d.inReserve = false
		<-d.rc.s.reserveUse
	}
}
