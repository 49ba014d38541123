package store

import (
	"bytes"
	"iter"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A program that appends short lines would need an extent for each. So one extent, a run, stands
// for short writes that follow one another in both the chunk and the log. It has no checksums: a
// read takes them from the records' headers.

const (
	// A map has runs only if it has runsFrom extents, and one more for each maxRun of its bytes.
	runsFrom = 16
	// maxRun bounds the bytes of the log that a run covers, all of which each read of it needs.
	maxRun = 64 * dfs.KiB
)

func (e *extent) isRun() bool { return e.runEnd != 0 }

// logEnd returns where the extent's last record ends in the log.
func (e *extent) logEnd() int64 {
	if e.isRun() {
		return e.runEnd
	}
	return e.logPos(e.recEnd)
}

// add maps the range of a record to its payload. It joins the record to no run that begins before
// position notBefore of the log.
func (m *extentMap) add(r *record, notBefore int64) {
	last, ok := m.continuedBy(r)
	switch {
	case !ok:
		m.insert(extentOf(r))
	case last.isRun() && last.pos >= notBefore && r.end()-last.pos <= maxRun:
		last.end, last.recEnd, last.runEnd = r.rangeEnd(), r.rangeEnd(), r.end()
		m.insert(last)
	default:
		m.insert(extent{off: r.off, end: r.rangeEnd(), recOff: r.off, recEnd: r.rangeEnd(), pos: r.logOff, runEnd: r.end()})
	}
}

// continuedBy returns the run or short extent that a short write continues. One record without
// data, such as a mark, may lie between them. A dropped write cannot, so a run never contains one.
func (m *extentMap) continuedBy(r *record) (last extent, ok bool) {
	if r.typ != recWrite || r.len >= dfs.BlockSize || r.off == 0 || int64(m.count) < runsFrom+m.live/maxRun {
		return last, false
	}
	var local [1]extent
	for _, e := range m.overlapping(local[:0], r.off-1, r.off) {
		short := e.isRun() || e.recEnd-e.recOff < dfs.BlockSize
		return e, short && e.recEnd == r.off && r.logOff-e.logEnd() <= recordHeaderSize
	}
	return last, false
}

// intactWrites iterates over the writes with an intact header in buf, a run's part of the log.
func (l *logFile) intactWrites(run *extent, buf []byte) iter.Seq[extent] {
	return func(yield func(extent) bool) {
		for i := int64(0); i < int64(len(buf)); {
			r, _, err := decodeRecord(buf[i:], l.seed, run.pos+i)
			if err != nil || r.end() > run.runEnd { // The caller may need only later records.
				next := bytes.Index(buf[i+1:], recordMagic[:])
				if next < 0 {
					return
				}
				i += 1 + int64(next)
				continue
			}
			if r.typ == recWrite && !yield(extentOf(&r)) {
				return
			}
			i = r.end() - run.pos
		}
	}
}

// readRun reads a run's part of the log into buf, which must have maxRun bytes. It returns an
// ordinary extent for each record that has bytes of [from, to).
func (l *logFile) readRun(run *extent, from, to int64, buf []byte) (parts []extent, _ error) {
	buf = buf[:run.runEnd-run.pos]
	if err := readFull(l.f, buf, run.pos); err != nil {
		return nil, l.damage(err, run.pos)
	}
	for e := range l.intactWrites(run, buf) {
		if from >= to {
			break
		}
		if e.off <= from && from < e.end {
			e.off, e.end = from, min(e.end, to)
			parts, from = append(parts, e), e.end
		}
	}
	if from < to {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: the record of byte %d is damaged (after %d of the log)", l.head.chunk, from, run.pos)
	}
	return parts, nil
}

// repairEnd returns how far from off on a repair may treat [off, end) of a run as one piece. If the
// range is corrupt, that is only to the next known boundary of a record, because the other replicas
// may be corrupt in other records of the same block.
func (l *logFile) repairEnd(run *extent, off, end int64) int64 {
	var res ReadResult
	err := l.readRange([]extent{*run}, off, end-off, &res)
	if res.Release(); err == nil {
		return end
	}
	pooled := mediumBufs.Get().(*[]byte)
	defer mediumBufs.Put(pooled)
	buf := (*pooled)[:run.runEnd-run.pos]
	if readFull(l.f, buf, run.pos) != nil {
		return end
	}
	for e := range l.intactWrites(run, buf) {
		switch {
		case e.off > off: // The header of the record at off is damaged.
			return min(end, e.off)
		case e.end > off:
			return min(end, e.end)
		}
	}
	return end
}

// run is like rangeReader.extent for a run.
func (rr *rangeReader) run(e *extent) error {
	buf := mediumBufs.Get().(*[]byte)
	defer mediumBufs.Put(buf)
	parts, err := rr.log.readRun(e, max(e.off, rr.off), min(e.end, rr.end), *buf)
	if err != nil {
		return err
	}
	rr.loaded, rr.loadedPos = *buf, e.pos
	defer func() { rr.loaded = nil }()
	for i := range parts {
		if err := rr.extent(&parts[i]); err != nil {
			return err
		}
	}
	return nil
}

// withoutRuns replaces the runs among the extents of [off, end) by ordinary extents. It stops once
// it has more than limit.
func (l *logFile) withoutRuns(extents []extent, off, end int64, limit int) (list []extent, _ error) {
	buf := mediumBufs.Get().(*[]byte)
	defer mediumBufs.Put(buf)
	for i := 0; i < len(extents) && len(list) <= limit; i++ {
		e := &extents[i]
		if !e.isRun() {
			list = append(list, *e)
			continue
		}
		parts, err := l.readRun(e, max(e.off, off), min(e.end, end), *buf)
		if err != nil {
			return nil, err
		}
		list = append(list, parts...)
	}
	return list, nil
}
