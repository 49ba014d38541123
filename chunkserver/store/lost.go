package store

import (
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A corrupt log cannot be copied. If a piece that only snapshots need is corrupt on every replica,
// the live chunk could therefore never be replicated again. Repair gives such a piece up: it stores
// zeros with the complement of their checksum. Copies and compactions keep that mark, and a read of
// the piece fails with ErrStateLost. The rest of the snapshots' states stays readable.

// lostCRC returns the checksum of a lost piece of n bytes.
func lostCRC(n int64) uint32 { return ^dfs.ZeroCRC(n) }

// isLost reports whether a piece with the stored checksum crc was given up.
func isLost(piece []byte, crc uint32) bool {
	return crc == lostCRC(int64(len(piece))) && allZero(piece)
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
		piece, err := s.readPiece(&y.layer, e, off, end)
		if errors.Is(err, dfserr.ErrStateLost) {
			if len(data) == 0 {
				data, crcs = make([]byte, end-off), []uint32{lostCRC(end - off)}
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
// ErrStateLost only for bytes that the present does not need.
//
// It fetches corrupt bytes as they were at the end of the layer. That also holds for the last
// layer, because a snapshot may be taken and the chunk overwritten during the repair.
func (s *source) readPiece(y *layer, e extent, off, end int64) ([]byte, error) {
	var res ReadResult
	defer res.Release()
	err := s.log.readRange([]extent{e}, off, end-off, &res)
	data := slices.Clone(res.Data)
	if dfserr.Sentinel(err) == dfserr.ErrCorrupt && s.fetch != nil {
		asOf := dfs.Index(y.last) + 1
		data, err = s.fetch(asOf, off, end-off)
	}
	if errors.Is(err, dfserr.ErrStateLost) && s.isPresent(&e, off, end) {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: no replica has bytes %d to %d intact", s.log.head.chunk, off, end)
	}
	return data, err
}

// isPresent reports whether the last state of the base has some of an extent's bytes in [off, end).
func (s *source) isPresent(e *extent, off, end int64) bool {
	same := func(p extent) bool { return p.logPos(off) == e.logPos(off) }
	return s.present == nil || slices.ContainsFunc(s.present.overlapping(nil, off, end), same)
}

// CheckAsOf returns ErrStateLost if the log lacks the chunk's state in the snapshot with index
// asOf, or a part of it. It reads only the pieces that have the checksum of a lost one.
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
	for i, e := range at.extents {
		if len(e.crcs) != 1 || e.crcs[0] != lostCRC(e.recEnd-e.recOff) { // a lost piece has a record of its own
			continue
		}
		var res ReadResult
		err := at.log.readRange(at.extents[i:i+1], e.off, e.end-e.off, &res)
		if res.Release(); errors.Is(err, dfserr.ErrStateLost) {
			return err
		}
	}
	return nil
}
