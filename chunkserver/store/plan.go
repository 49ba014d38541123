package store

import (
	"errors"
	"os"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// MaxPlanExtents bounds the extents of one Plan: more, and reading them is no longer cheap for
// anybody.
const MaxPlanExtents = 1024

// Plan tells where the bytes of a range of the chunk lie in the log, for a reader that has the file
// open itself. What no extent covers is zero. The places keep their bytes for as long as the file
// exists, since a log only grows, but for a tail that was never acknowledged; the checksums tell.
type Plan struct {
	Seen
	// Log names the log file: OpenDirect takes it.
	Log uint64
	// Len is how many bytes from the offset asked for the plan covers: fewer than asked for where
	// the chunk ends, or where MaxPlanExtents is reached.
	Len int64
	// Extents are in ascending order and do not overlap.
	Extents []PlanExtent
}

// PlanExtent says that bytes [Off, End) of the chunk are in the log. They are verified with the
// pieces they are in, [Start, Stop), whose first byte is at LogOff.
type PlanExtent struct {
	Off, End    int64    // in the chunk
	Start, Stop int64    // in the chunk; contains [Off, End)
	LogOff      int64    // in the log, of the byte at Start
	CRCs        []uint32 // of the pieces of [Start, Stop) cut at block boundaries; not to be changed
}

// Plan returns where up to n bytes of the chunk at offset off lie, cut at the chunk's length, with
// all mutations in the log applied. Nothing is read. Errors as those of ReadAt, but for bytes that
// fail their checksum.
func (r *Replica) Plan(off, n int64) (*Plan, error) {
	if !dfs.CheckRange(off, n, dfs.MaxChunkSize) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "chunk %v: plan of %d+%d", r.id, off, n)
	}
	st, err := r.pin()
	if err != nil {
		return nil, err
	}
	defer r.unpin()
	st.mu.RLock()
	defer st.mu.RUnlock()
	if err := st.checkIntactLocked(); err != nil {
		return nil, err
	}
	p := &Plan{Seen: st.x.seen(off, n), Log: st.log.head.nonce}
	end := max(off, min(off+n, st.x.length))
	extents := st.x.extents.overlapping(nil, off, end)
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

// CanOpenDirect reports whether the replica's log can be handed to another process.
func (r *Replica) CanOpenDirect() bool {
	_, ok := r.onDisk().FS.(vfs.Direct)
	return ok
}

// Trim makes the plan, which begins at off, one of at most n bytes.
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
	st, err := r.pin()
	if err != nil {
		return nil, err
	}
	defer r.unpin()
	st.mu.RLock()
	defer st.mu.RUnlock()
	if err := st.usable(); err != nil {
		return nil, err
	}
	b := make([]byte, st.x.end)
	return b, readFull(st.log.f, b, 0)
}

// OpenDirect opens the replica's log, if it still is the one that a Plan named, for reading by
// another process. The caller closes it. ErrNotExist: the log was replaced or deleted.
// ErrUnsupported unless HandsOut; ErrBusy, ErrDiskFailed when it cannot be opened.
func (r *Replica) OpenDirect(log uint64) (*os.File, error) {
	d, name := r.onDisk(), chunkFile(r.id)
	direct, ok := d.FS.(vfs.Direct)
	if !ok {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "chunk %v: disk %s has no files to hand out", r.id, d.Name)
	}
	var f *os.File
	var err error
	if r.packed.Load() == nil {
		f, err = direct.OpenDirect(name)
	} else { // its pack has others' bytes, too
		var b []byte
		if b, err = r.log(); err == nil {
			f, err = vfs.MemoryFile(b)
		}
	}
	switch {
	case vfs.IsTransient(err):
		return nil, dfserr.Errorf(dfserr.ErrBusy, "disk %s: open %s: %v", d.Name, name, err)
	case errors.Is(err, os.ErrNotExist):
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "replica of chunk %v was deleted", r.id)
	case err != nil:
		return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s: open %s: %v", d.Name, name, err)
	}
	// By name another file may be there by now than the plan was made from.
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
