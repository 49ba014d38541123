package snapdiff

import (
	"bufio"
	"bytes"
	"compress/flate"
	"container/heap"
	"encoding/binary"
	"io"
	"iter"
	"slices"
)

// A sorter collects at least minRunBytes before it compresses them. Beyond that, a run has a
// runShare-th of all bytes so far, so that the buffer and the decompressors of a merge both stay
// small in comparison.
const (
	minRunBytes = 128 << 10
	runShare    = 16
)

// sorter sorts byte strings in little memory. It is an external merge sort whose runs are
// compressed in memory, which works well because neighbours in sorted order have much in common.
// The zero value is empty. Its readers and writers are backed by memory, so they cannot fail.
type sorter struct {
	bytes    int      // the size of all records before compression
	runs     [][]byte // each holds sorted records, with their lengths before them
	buffered int      // the size of buffer's records
	buffer   [][]byte
}

// add adds a copy of a record.
func (s *sorter) add(record []byte) {
	s.buffer = append(s.buffer, bytes.Clone(record))
	s.bytes, s.buffered = s.bytes+len(record), s.buffered+len(record)
	if s.buffered >= max(minRunBytes, s.bytes/runShare) {
		s.flush()
	}
}

// flush turns the buffer into a run.
func (s *sorter) flush() {
	slices.SortFunc(s.buffer, bytes.Compare)
	var run bytes.Buffer
	var length []byte
	w, _ := flate.NewWriter(&run, flate.BestSpeed)
	for _, record := range s.buffer {
		length = binary.AppendUvarint(length[:0], uint64(len(record)))
		_, _ = w.Write(length)
		_, _ = w.Write(record)
	}
	_ = w.Close()
	s.runs, s.buffer, s.buffered = append(s.runs, bytes.Clone(run.Bytes())), nil, 0
}

// drain yields the records in byte order, and leaves the sorter empty. A record is valid until the
// next one.
func (s *sorter) drain() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if len(s.runs) > 0 {
			s.flush()
		}
		buffer, readers := s.buffer, make(runHeap, 0, len(s.runs))
		for _, run := range s.runs {
			if r := (&runReader{from: bufio.NewReader(flate.NewReader(bytes.NewReader(run)))}); r.next() {
				heap.Push(&readers, r)
			}
		}
		*s = sorter{}
		slices.SortFunc(buffer, bytes.Compare)
		slices.Values(buffer)(yield) // it is empty if there are runs
		for len(readers) > 0 && yield(readers[0].record) {
			if readers[0].next() {
				heap.Fix(&readers, 0)
			} else {
				heap.Pop(&readers)
			}
		}
	}
}

// runReader reads one run.
type runReader struct {
	from   *bufio.Reader
	record []byte
}

// next reads a record, and returns false at the end.
func (r *runReader) next() bool {
	n, err := binary.ReadUvarint(r.from)
	if err == nil {
		r.record = slices.Grow(r.record[:0], int(n))[:n]
		_, err = io.ReadFull(r.from, r.record)
	}
	return err == nil
}

// runHeap implements heap.Interface. The reader with the lowest record is first.
type runHeap []*runReader

func (h runHeap) Len() int           { return len(h) }
func (h runHeap) Less(i, j int) bool { return bytes.Compare(h[i].record, h[j].record) < 0 }
func (h runHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *runHeap) Push(r any)        { *h = append(*h, r.(*runReader)) }

func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = slices.Delete(*h, len(*h)-1, len(*h))
	return last
}
