package store

import (
	"bytes"
	"errors"
	"io"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file reads the record headers that damage has left in a log, and passes them between
// replicas. Two mutations with the same version and seq are equal, so one replica's header can
// stand in for another's.

// MaxHeaders is the most mutations that one call of Headers may ask for.
const MaxHeaders = 256

// eachIntact calls visit for the records in [from, end) whose headers are intact, until it returns
// false. It skips unreadable sectors too.
func (l *logFile) eachIntact(from, end int64, visit func(r record) bool) error {
	s := scanner{f: gaps{l.f}, seed: l.seed, pos: from, size: end, loose: true}
	for {
		r, err := s.next()
		switch {
		case errors.Is(err, io.EOF) && s.pos == end, err == nil && !visit(r):
			return nil
		case errors.Is(err, errBadRecord):
			err = s.skip()
		}
		if err != nil {
			return l.readError(err, s.pos)
		}
	}
}

// skip moves from a bad record towards the next magic. The seed keeps a client's bytes from passing
// for a record there.
func (s *scanner) skip() error {
	s.pos, s.loose, s.small = s.pos+1, true, true
	b, err := s.bytes(len(recordMagic))
	if i := bytes.Index(b, recordMagic[:]); i >= 0 {
		s.pos += int64(i)
	} else {
		s.pos += int64(max(0, len(b)-len(recordMagic)))
	}
	return err
}

// hasMutation reports whether a record is one of the log's mutations. It needs no drop record,
// which may be damaged: a mutation that has replaced a dropped one has a later version.
func (x *index) hasMutation(r *record) bool {
	return r.typ.mutation() && x.baseSeq < r.seq && r.seq <= x.lastSeq && r.version == x.versionOf(r.seq)
}

// Headers returns the intact headers of the mutations from after+1 to last, for
// HeaderSources.Headers of another replica. It omits those that the log lacks or has merged into
// its base. It returns ErrInvalid for more than MaxHeaders mutations.
func (r *Replica) Headers(after, last dfs.Seq) ([]byte, error) {
	if last < after || last-after > MaxHeaders {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "chunk %v: headers of the mutations after %d and up to %d", r.id, after, last)
	}
	o, err := r.acquire()
	if err != nil {
		return nil, err
	}
	defer r.release()
	log, x, _, err := o.freeze()
	if err != nil {
		return nil, err
	}
	defer o.releaseLog(log)
	from := x.baseEnd
	for _, m := range x.marks {
		if m.seq <= after {
			from = m.off
		}
	}
	var out []byte
	err = log.eachIntact(from, x.end, func(rec record) bool {
		if !x.hasMutation(&rec) {
			return true
		}
		if after < rec.seq && rec.seq <= last {
			rec.logOff, rec.synced = int64(len(out)), 0
			out = rec.encode(out, log.streamSeed())
		}
		return rec.seq < last
	})
	return out, err
}

// parseHeaders decodes a result of Headers.
func (l *logFile) parseHeaders(b []byte) (list []record, _ error) {
	for at := 0; at < len(b); {
		r, n, err := decodeRecord(b[at:], l.streamSeed(), int64(at))
		if err != nil {
			return nil, dfserr.Errorf(dfserr.ErrUnavailable, "chunk %v: record headers were damaged in transit: %v", l.head.chunk, err)
		}
		list, at = append(list, r), at+n
	}
	return list, nil
}

// streamSeed returns the seed that all replicas of the chunk use for records in transit.
func (l *logFile) streamSeed() uint32 {
	head := fileHeader{cluster: l.head.cluster, chunk: l.head.chunk}
	return head.seed()
}
