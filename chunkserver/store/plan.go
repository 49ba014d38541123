package store

import (
	"errors"
	"os"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// MaxPlanExtents bounds the extents of one Plan. With more, a local read is no longer cheap.
const MaxPlanExtents = 1024

// Plan is a read plan: it locates a range of the chunk in the log, for a reader that has opened the
// file itself. Bytes outside all extents are zero. A log only grows, so the positions stay valid as
// long as the file exists. The exception is an unacknowledged tail, which the checksums detect.
type Plan struct {
	Seen
	// Log identifies the log file, for OpenDirect.
	Log uint64
	// Len is how many bytes from the offset asked for the plan covers: fewer than asked for where
	// the chunk ends, or where MaxPlanExtents is reached.
	Len int64
	// Extents are in ascending order and do not overlap.
	Extents []PlanExtent

	budget *budget // of the log's disk
}

// PlanExtent locates bytes [Off, End) of the chunk in the log. To verify them, the reader reads the
// enclosing pieces, [Start, Stop), whose first byte is at LogOff.
type PlanExtent struct {
	Off, End    int64    // in the chunk
	Start, Stop int64    // in the chunk; contains [Off, End)
	LogOff      int64    // in the log, of the byte at Start
	CRCs        []uint32 // of the pieces of [Start, Stop) cut at block boundaries; not to be changed
}

// Plan locates up to n bytes of the chunk at offset off, up to the chunk's length, with all
// mutations in the log applied. It verifies no data, so it returns the errors of ReadAt except for
// checksum failures.
func (r *Replica) Plan(off, n int64) (*Plan, error) { return r.PlanAsOf(0, off, n) }

// PlanAsOf is like Plan, for the state that ReadAsOf reads.
func (r *Replica) PlanAsOf(asOf dfs.Index, off, n int64) (*Plan, error) {
	if !dfs.CheckRange(off, n, dfs.MaxChunkSize) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "chunk %v: plan of %d+%d", r.id, off, n)
	}
	b, err := r.use()
	if err != nil {
		return nil, err
	}
	o, err := r.openUsed()
	if err != nil {
		return nil, err
	}
	defer r.release()
	at, err := o.locate(asOf, off, n, nil)
	if err != nil {
		return nil, err
	}
	defer o.releaseLog(at.log)
	p := &Plan{Seen: at.Seen, Log: at.log.head.nonce, budget: b}
	extents, end := at.extents, max(off, min(off+n, at.Length))
	if slices.ContainsFunc(extents, func(e extent) bool { return e.isRun() }) {
		if extents, err = at.log.withoutRuns(extents, off, end, MaxPlanExtents); err != nil {
			o.markCorruptIf(at.log, err)
			return nil, err
		}
	}
	if len(extents) > MaxPlanExtents {
		extents, end = extents[:MaxPlanExtents], extents[MaxPlanExtents].off
	}
	p.Len = end - off
	p.Extents = make([]PlanExtent, len(extents))
	for i, e := range extents {
		e.off, e.end = max(e.off, off), min(e.end, end)
		e = e.trimmed()
		p.Extents[i] = PlanExtent{Off: e.off, End: e.end, Start: e.recOff, Stop: e.recEnd, LogOff: e.pos, CRCs: e.crcs}
	}
	return p, nil
}

// CanOpenDirect reports whether the replica's log can be passed to another process.
func (r *Replica) CanOpenDirect() bool {
	_, ok := r.onDisk().FS.(vfs.Direct)
	return ok
}

// Trim shortens the plan, which begins at off, to at most n bytes.
func (p *Plan) Trim(off, n int64) {
	p.Len = min(p.Len, n)
	end := off + p.Len
	for len(p.Extents) > 0 {
		last := &p.Extents[len(p.Extents)-1]
		if last.Off < end {
			last.End = min(last.End, end)
			e := extent{off: last.Off, end: last.End, recOff: last.Start, recEnd: last.Stop, pos: last.LogOff, crcs: last.CRCs}.trimmed()
			last.Start, last.Stop, last.LogOff, last.CRCs = e.recOff, e.recEnd, e.pos, e.crcs
			return
		}
		p.Extents = p.Extents[:len(p.Extents)-1]
	}
}

// log returns the bytes of the replica's log.
func (r *Replica) log() ([]byte, error) {
	o, err := r.acquire()
	if err != nil {
		return nil, err
	}
	defer r.release()
	o.mu.RLock()
	defer o.mu.RUnlock()
	if err := o.usable(); err != nil {
		return nil, err
	}
	b := make([]byte, o.x.end)
	return b, readFull(o.log.f, b, 0)
}

// OpenDirect opens the log that a Plan named, for reading by another process. The caller closes it.
// It returns ErrNotExist if the log was replaced or deleted, ErrUnsupported unless CanOpenDirect,
// and ErrBusy or ErrDiskFailed if the file cannot be opened.
func (r *Replica) OpenDirect(log uint64) (*os.File, error) {
	d, name := r.onDisk(), chunkFile(r.id)
	direct, ok := d.FS.(vfs.Direct)
	if !ok {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "chunk %v: disk %s does not support local reads", r.id, d.Name)
	}
	var f *os.File
	var err error
	if r.packed.Load() == nil {
		f, err = direct.OpenDirect(name)
	} else { // pass a copy, because the pack also holds other chunks' data
		var b []byte
		if b, err = r.log(); err == nil {
			f, err = vfs.MemoryFile(b)
		}
	}
	switch {
	case dfserr.IsShortage(err):
		return nil, dfserr.Errorf(dfserr.ErrBusy, "disk %s: open %s: %v", d.Name, name, err)
	case errors.Is(err, os.ErrNotExist):
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "replica of chunk %v was deleted", r.id)
	case err != nil:
		return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s: open %s: %v", d.Name, name, err)
	}
	// The name may now refer to another file than the one that the plan describes.
	var b [fileHeaderSize]byte
	var head fileHeader
	if _, err = f.ReadAt(b[:], 0); err == nil {
		head, err = decodeFileHeader(b[:], false)
	}
	if err == nil && (head.chunk != r.id || head.nonce != log) {
		err = dfserr.Errorf(dfserr.ErrNotExist, "chunk %v: log %016x was replaced", r.id, log)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
