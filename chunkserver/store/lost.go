package store

import (
	"errors"
	"slices"
	"strings"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A lost piece stands for bytes that no replica has intact, so that the rest of the log can still
// be copied. It consists of zeros with the complement of their checksum.
//
// If only snapshots need the piece, the log counts as intact, and their reads of it fail with
// ErrStateLost. If the present needs it, it behaves like any other corrupt piece. Only a new log
// gets that kind: Repair never puts one in the place of corrupt bytes, because a disk's read errors
// may pass.

// LostCRC returns the checksum that marks n zeros within a block as lost.
func LostCRC(n int64) uint32 { return ^dfs.ZeroCRC(n) }

// IrreparableError is the ErrCorrupt of a Repair that has found bytes that no replica has intact.
type IrreparableError struct {
	HasAllIntact bool // the log has every byte that another replica could supply
}

func (IrreparableError) Error() string { return "some bytes are corrupt in every replica" }
func (IrreparableError) Unwrap() error { return dfserr.ErrCorrupt }

// losses says what a source does about the bad pieces that the present needs, and what it has met.
type losses struct {
	rewriting bool // it passes on lost pieces, and those that fetch finds nowhere
	salvaging bool // it passes on as lost whatever fetch does not supply

	fetched   bool // another replica has supplied a piece or a header
	lost      bool // a piece was passed on as lost
	newlyLost bool // such a piece is corrupt in the log, and not marked as lost
}

// isLost reports whether a piece with the stored checksum crc was given up.
func isLost(piece []byte, crc uint32) bool {
	return crc == LostCRC(int64(len(piece))) && allZero(piece)
}

// nextByPieces is nextOfLayer for a range with corrupt or lost pieces. A lost piece gets a record
// of its own, because it may share its block with intact bytes. What does not fit into the returned
// record is due next.
func (s *source) nextByPieces(y *sourceLayer, span dfs.Range) (record, []byte, error) {
	var data []byte
	var crcs []uint32
	for off := span.Off; off < span.End(); {
		e := y.extents.overlapping(nil, off, off+1)[0]
		end := min(e.end, e.pieceEnd(off+1))
		if e.isRun() {
			end = s.log.repairEnd(&e, off, end)
		}
		piece, err := s.readPiece(&y.layer, e, off, end)
		if errors.Is(err, dfserr.ErrStateLost) {
			if len(data) == 0 {
				data, crcs = make([]byte, end-off), []uint32{LostCRC(end - off)}
				s.lostBytes += end - off
			}
			break
		}
		if err != nil {
			return record{}, nil, err
		}
		data, off = append(data, piece...), end
	}
	if crcs == nil {
		crcs = dfs.BlockCRCs(span.Off, data)
	}
	if n := int64(len(data)); n < span.Len {
		y.ranges = slices.Insert(y.ranges, 0, dfs.Range{Off: span.Off + n, Len: span.Len - n})
	}
	return s.extentRecord(span.Off, data, crcs), data, nil
}

// readPiece returns [off, end) of an extent of a layer, all within one piece. It returns
// ErrStateLost for bytes that are to be passed on as lost.
//
// It fetches corrupt bytes as they were at the end of the layer. That also holds for the last
// layer, because a snapshot may be taken and the chunk overwritten during the repair.
func (s *source) readPiece(y *layer, e extent, off, end int64) ([]byte, error) {
	var res ReadResult
	defer res.Release()
	err := s.log.readRange([]extent{e}, off, end-off, &res)
	data := slices.Clone(res.Data)
	marked := errors.Is(err, dfserr.ErrStateLost)
	if !marked && dfserr.Sentinel(err) != dfserr.ErrCorrupt {
		return data, err
	}
	if s.fetch != nil {
		asOf := dfs.Index(y.last) + 1
		data, err = s.fetch(asOf, off, end-off)
		if err == nil && y.mayBeShorter && end == y.length && data[len(data)-1] == 0 {
			return nil, dfserr.ErrStateLost // The zero may lie beyond the true end.
		}
		if err == nil {
			s.fetched = true
			return data, nil
		}
	}
	switch present, nowhere := s.isPresent(&e, off, end), errors.Is(err, dfserr.ErrStateLost); {
	case !present && marked:
		return nil, dfserr.ErrStateLost
	case present && (s.salvaging || s.rewriting && nowhere):
		s.lost, s.newlyLost = true, s.newlyLost || !marked
		return nil, dfserr.ErrStateLost
	case present:
		return nil, asCorrupt(err)
	}
	return nil, err
}

// asCorrupt turns the error of a lost piece into that of a corrupt one, and leaves others alone.
func asCorrupt(err error) error {
	if errors.Is(err, dfserr.ErrStateLost) {
		return dfserr.Errorf(dfserr.ErrCorrupt, "%s", strings.TrimSuffix(err.Error(), ": "+dfserr.ErrStateLost.Error()))
	}
	return err
}

// isPresent reports whether the last state of the base has some of an extent's bytes in [off, end).
func (s *source) isPresent(e *extent, off, end int64) bool {
	want := dfs.Range{Off: off, Len: end - off}
	same := func(p extent) bool { // The two may have divided the same records into different runs.
		a, b := p.logRange(want), e.logRange(want)
		return a.Off < b.End() && b.Off < a.End()
	}
	return s.present == nil || slices.ContainsFunc(s.present.overlapping(nil, off, end), same)
}

// CheckAsOf returns ErrStateLost if the log lacks the chunk's state in the snapshot with index
// asOf, or a part of it. It reads only the pieces that have the checksum of a lost one. For the
// present, which is 0, it returns ErrCorrupt instead, and marks the replica.
func (r *Replica) CheckAsOf(asOf dfs.Index) error {
	o, err := r.acquire()
	if err != nil {
		return err
	}
	defer r.release()
	at, err := o.locate(asOf, 0, dfs.MaxChunkSize, nil)
	if err != nil {
		return err
	}
	defer o.releaseLog(at.log)
	if err = at.log.checkLost(at.extents); err != nil && asOf == 0 {
		err = asCorrupt(err)
		o.markCorruptIf(at.log, err)
	}
	return err
}

// checkLost returns ErrStateLost if one of the extents has a lost piece.
func (l *logFile) checkLost(extents []extent) error {
	lostBlock := LostCRC(dfs.BlockSize)
	for i, e := range extents {
		if e.isRun() { // Only a base has lost pieces.
			continue
		}
		for off := e.off; off < e.end; off = e.pieceEnd(off + 1) {
			if n := e.pieceEnd(off+1) - e.pieceStart(off); e.crc(off) != lostBlock && (n == dfs.BlockSize || e.crc(off) != LostCRC(n)) {
				continue
			}
			var res ReadResult
			err := l.readRange(extents[i:i+1], off, 1, &res)
			if res.Release(); errors.Is(err, dfserr.ErrStateLost) {
				return err
			}
		}
	}
	return nil
}

// Salvage lets a whole copy go on past corrupt bytes. It takes them from fetch, or else marks them
// as lost. The caller must not have read from lr yet.
func (lr *LogReader) Salvage(fetch Fetch) { lr.src.fetch, lr.src.salvaging = fetch, true }
