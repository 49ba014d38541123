package store

import (
	"errors"
	"io"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// maxKeptRecords is how many record headers a history keeps in memory. A log of short lines can
// have millions, so a longer history reads them again for each use.
const maxKeptRecords = 1 << 16

// history is the record headers of a part of a log.
type history struct {
	log       *logFile
	from, end int64
	chain     *uint32 // what the first record must link to; nil if that is not known
	lastCRC   uint32  // of the last record

	records []record // all of them, unless long is set
	long    bool
	drops   []record
	pins    *record // the last pins record, or nil
}

// history reads the record headers from position from on. If chain is nil, the first record's link
// to its predecessor is not checked.
func (l *logFile) history(from, end int64, chain *uint32) (*history, error) {
	h := &history{log: l, from: from, end: from, chain: chain}
	return h, h.scan(end, func(r *record) error {
		h.add(*r)
		return nil
	})
}

// add extends the history by the record at its end.
func (h *history) add(r record) {
	h.end, h.lastCRC = r.end(), r.crc
	switch r.typ {
	case recDrop:
		h.drops = append(h.drops, r)
	case recPins:
		h.pins = new(r)
	}
	if h.long || len(h.records) == maxKeptRecords {
		h.records, h.long = nil, true
	} else {
		h.records = append(h.records, r)
	}
}

// scan reads the records up to end from the disk.
func (h *history) scan(end int64, visit func(*record) error) error {
	s := scanner{f: h.log.f, seed: h.log.seed, pos: h.from, size: end, loose: h.chain == nil}
	if h.chain != nil {
		s.chain = *h.chain
	}
	var r record
	for {
		var err error
		if r, err = s.next(); errors.Is(err, io.EOF) && s.pos == end {
			return nil
		}
		if err != nil {
			return h.log.readError(err, s.pos)
		}
		if err := visit(&r); err != nil {
			return err
		}
	}
}

// eachRecord calls visit for all records, until it fails. visit must not keep the pointer.
func (h *history) eachRecord(visit func(*record) error) error {
	if h.long {
		return h.scan(h.end, visit)
	}
	for i := range h.records {
		if err := visit(&h.records[i]); err != nil {
			return err
		}
	}
	return nil
}

// each is like eachRecord, but omits the drop records and the mutations that they undo.
func (h *history) each(visit func(*record) error) error {
	return h.eachRecord(func(r *record) error {
		undoes := func(drop record) bool { return drop.logOff > r.logOff && drop.seq < r.seq }
		if r.typ == recDrop || r.typ.mutation() && slices.ContainsFunc(h.drops, undoes) {
			return nil
		}
		return visit(r)
	})
}

const noLimit = ^dfs.Seq(0)

// replay builds an index from a history that starts at the beginning of the log, and ignores
// mutations after limit. The caller sets the index's end, chain and synced mark.
func (h *history) replay(limit dfs.Seq) (*index, error) {
	l := h.log
	x := newIndex(&l.head)
	var err error
	if x.pins, err = h.lastPins(); err != nil {
		return nil, err
	}
	hasBase, committed := false, dfs.Seq(0)
	err = h.each(func(r *record) error {
		committed = max(committed, r.committed)
		switch {
		case r.typ == recBase:
			hasBase = true
			return l.readBase(r, x)
		case r.typ.mutation() && r.seq > limit:
		case r.typ == recEnd,
			r.typ.inBase() && (!hasBase || !x.fitsBase(r)),
			r.typ.mutation() && (r.seq != x.lastSeq+1 || r.version < x.lastMutationVersion() || r.version > x.version):
			return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: record of type %d, version %d, seq %d at %d of the log follows seq %d",
				l.head.chunk, r.typ, r.version, r.seq, r.logOff, x.lastSeq)
		default:
			x.apply(r)
			x.setCommitted(committed) // This keeps the list of pending mutations short.
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	x.clampEpochs()
	x.setCommitted(committed)
	return x, nil
}

// lastPins returns the pins that are in force at the end of the history.
func (h *history) lastPins() (pinSet, error) {
	if h.pins == nil {
		return nil, nil
	}
	payload, err := h.log.readPayload(h.pins, nil)
	if err != nil {
		return nil, h.log.readError(err, h.pins.payloadAt())
	}
	return parsePins(payload)
}

// readBase starts an index from a base record.
func (l *logFile) readBase(r *record, x *index) error {
	if r.logOff != fileHeaderSize {
		return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: base record in the middle of the log at %d", l.head.chunk, r.logOff)
	}
	payload, err := l.readPayload(r, nil)
	if err != nil {
		return l.readError(err, r.payloadAt())
	}
	if err := x.applyBase(r, payload); err != nil {
		return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: base of the log: %v", l.head.chunk, err)
	}
	return nil
}

// rebuild builds a new index from the records before end.
func (l *logFile) rebuild(end int64) (*index, error) {
	h, err := l.history(fileHeaderSize, end, &l.head.crc)
	if err != nil {
		return nil, err
	}
	return h.replay(noLimit)
}
