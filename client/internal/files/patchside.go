package files

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/digest"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file reads the chunks, holes, digests and bytes of one of the files in a Patch.

const (
	// linkBytes bounds the bytes that are requested and not yet written, which a kill wastes. It
	// fills a link of 5 Gb/s with round trips of 50 ms.
	linkBytes = 32 * dfs.MiB
	// linkRequests bounds the requests in flight, however small they are.
	linkRequests = 128
	// callBytes is about what a call costs on the link, and digestBytes what each digest adds.
	callBytes, digestBytes = 512, 34
)

// Link bounds what all patches together request from one cluster.
type Link struct {
	Piece int64                                                     // the most bytes in one call of Pace; whole blocks
	Pace  func(ctx context.Context, n int, move func() error) error // runs move when n bytes may cross

	inFlight *semaphore.Weighted
}

// NewLink returns a Link without a limit on its rate.
func NewLink() *Link {
	return &Link{
		Piece: partBytes, inFlight: semaphore.NewWeighted(linkBytes),
		Pace: func(_ context.Context, _ int, move func() error) error { return move() },
	}
}

// admit runs do when there is room for n more bytes in flight. do must not call admit.
func (l *Link) admit(ctx context.Context, n int64, do func() error) error {
	n = max(n, linkBytes/linkRequests)
	if err := l.inFlight.Acquire(ctx, n); err != nil {
		return err
	}
	defer l.inFlight.Release(n)
	return do()
}

// Side is a file that one Patch reads. Only one goroutine may list its chunks.
type Side struct {
	digester
	link   *Link
	attr   *dfsv1.Attr
	inline []byte
	// asksAll makes queries try the servers that the leader does not count as alive, as reads do. A
	// new leader has not heard from any yet.
	asksAll atomic.Bool

	page   []*dfsv1.ChunkConfig // the listed chunks that next has not passed
	listed int64                // the index at which the next page begins
}

// NewSide returns the Side for a file that has just been opened with reply.
func NewSide(f *File, reply *dfsv1.OpenReply, link *Link) *Side {
	a := reply.GetAttr()
	return &Side{digester: digester{f: f, length: a.GetLength()}, link: link, attr: a, inline: reply.GetInlineData()}
}

// Inline returns the bytes that the file has in its inode.
func (s *Side) Inline() []byte { return s.inline }

// UnreadableError says that a chunk of a Side is lost, corrupt or out of reach.
type UnreadableError struct {
	error
	Side      *Side
	OffInFile int64 // where the chunk begins; 0 if that is unknown
}

// Unwrap returns the cause.
func (e *UnreadableError) Unwrap() error { return e.error }

// IsUnreadable reports whether an error says that a chunk is lost, corrupt or out of reach.
func IsUnreadable(err error) bool {
	return errors.Is(err, dfserr.ErrNoReplica) || errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrStateLost)
}

// failedAt returns the result of reading at off, as an UnreadableError if it is one.
func (s *Side) failedAt(off int64, err error) error {
	if IsUnreadable(err) {
		return &UnreadableError{err, s, off - off%s.f.chunkSize}
	}
	return err
}

// next returns the first offset from off on that lies in a chunk, or math.MaxInt64. k is the chunk
// at off itself, or nil. Offsets must not descend. A hole of any size costs at most one call.
func (s *Side) next(ctx context.Context, off int64) (at int64, k *dfsv1.ChunkConfig, err error) {
	index, count := off/s.f.chunkSize, min(s.attr.GetChunks(), dfs.MaxFileLength/s.f.chunkSize)
	for len(s.page) > 0 && s.page[0].GetIndex() < index {
		s.page = s.page[1:]
	}
	for len(s.page) == 0 {
		// A page must not make a burst on a slow link.
		first, n := max(index, s.listed), min(searchPage, s.link.Piece/callBytes)
		if first >= count {
			return math.MaxInt64, nil, nil
		}
		reply, err := s.f.t.askChunks(ctx, &dfsv1.GetChunksRequest{Inode: uint64(s.f.id), First: first, Count: uint32(n), Dated: true})
		if err != nil {
			return 0, nil, s.failedAt(off, err)
		}
		s.page, s.listed = reply.GetChunks(), first+n+min(max(0, reply.GetSkip()), count)
		count = min(count, reply.GetAttr().GetChunks()) // the patch may have truncated the file
		if !validPage(s.page, first, first+n, s.f.chunkSize) {
			return 0, nil, dfserr.Errorf(dfserr.ErrInvalid, "the leader's list of the chunks from %d on is malformed", first)
		}
	}
	if k = s.page[0]; k.GetIndex() > index {
		return k.GetIndex() * s.f.chunkSize, nil, nil
	}
	return off, k, nil
}

// validPage reports whether chunks ascend within the indexes [first, end), and have a size.
func validPage(chunks []*dfsv1.ChunkConfig, first, end, size int64) bool {
	for _, k := range chunks {
		if k.GetIndex() < first || k.GetIndex() >= end || k.GetChunkSize() != size {
			return false
		}
		first = k.GetIndex() + 1
	}
	return true
}

// has reports whether a file in a snapshot has the same bytes and holes at off as a file that has
// the chunk now there, which is nil for a hole.
func (s *Side) has(ctx context.Context, off int64, now *dfsv1.ChunkConfig) (bool, error) {
	_, then, err := s.next(ctx, off)
	if err != nil || then == nil || now == nil {
		return err == nil && then == now, err
	}
	dated := then.Since != nil && now.Since != nil && len(then.GetReplicas()) > 0 // a snapshot's lost chunk has none
	return dated && then.GetChunk() == now.GetChunk() && then.GetSince() == now.GetSince(), nil
}

// query calls ask, which expects a reply of about n bytes, with the location of the chunk at off.
func (s *Side) query(ctx context.Context, off, n int64, ask func(chunkio.Location) error) error {
	index := off / s.f.chunkSize
	return s.failedAt(off, s.link.Pace(ctx, int(min(callBytes+n, s.link.Piece)), func() error {
		found, err := s.f.locate(ctx, []part{{index: index}}, false)
		if l, ok := found[index]; ok {
			l.Replicas = slices.Clone(l.Replicas)
			for i, r := range l.Replicas {
				l.Replicas[i].Alive = r.Alive || s.asksAll.Load()
			}
			return ask(l)
		}
		if err == nil {
			err = dfserr.Errorf(dfserr.ErrBusy, "chunk %d of the file has vanished", index)
		}
		return err
	}))
}

// awaitChunk waits, as any read does, until the chunk at off can be read. It returns the offset at
// which the chunk's bytes end. Later queries ask all servers again.
func (s *Side) awaitChunk(ctx context.Context, off int64) (end int64, err error) {
	err = s.query(ctx, off, dfs.BlockSize, func(l chunkio.Location) error {
		piece, err := s.f.t.Chunks.Read(ctx, l, off%s.f.chunkSize, dfs.BlockSize)
		if err == nil {
			end = l.Index*s.f.chunkSize + piece.ChunkLength
			piece.Free()
		}
		return err
	})
	s.failed.Clear()
	s.asksAll.Store(true)
	return end, err
}

// data returns the bytes of r that are not in holes. r lies in one chunk. Unlike EachData, it asks
// even if the inode counts no holes, because that count omits the work of open and dead writers.
func (s *Side) data(ctx context.Context, r dfs.Range) (found ranges, err error) {
	const tries = 3
	for range tries {
		search, exact := dataSearch{t: s.f.t, unresponsive: &s.failed}, false
		err := s.query(ctx, r.Off, 0, func(l chunkio.Location) error {
			exact = search.chunk(ctx, l, r.Off%s.f.chunkSize, r.Off%s.f.chunkSize+r.Len)
			return nil
		})
		if err != nil || exact {
			return search.found.within(r), err
		}
		if end, err := s.awaitChunk(ctx, r.Off); err != nil || end <= r.Off {
			return nil, err
		}
	}
	return nil, dfserr.Errorf(dfserr.ErrUnavailable, "no chunkserver reports the holes at offset %d", r.Off)
}

// askDigests has a chunkserver hash r in pieces of size bytes. It may omit trailing zeros.
func (s *Side) askDigests(ctx context.Context, r dfs.Range, size int64) (pieces [][]byte, ok bool, err error) {
	err = s.link.admit(ctx, r.Len/2, func() error { // too many at once would time out on a hard disk
		return s.query(ctx, r.Off, r.Len/size*digestBytes, func(l chunkio.Location) error {
			pieces, ok = s.ask(ctx, l, dfs.Range{Off: r.Off % s.f.chunkSize, Len: r.Len}, size)
			return nil
		})
	})
	return pieces, ok, err
}

// digests is askDigests, but reads the range if no chunkserver hashes it.
func (s *Side) digests(ctx context.Context, r dfs.Range, size int64) (pieces [][]byte, err error) {
	for range 2 {
		if pieces, ok, err := s.askDigests(ctx, r, size); ok || err != nil {
			return pieces, err
		}
		if _, err := s.awaitChunk(ctx, r.Off); err != nil {
			return nil, err
		}
	}
	err = s.fetch(ctx, r, func(data []byte) error {
		pieces = digest.AppendPieces(nil, data, size)
		return nil
	})
	return pieces, err
}

// fetch reads a range without read-ahead. Its bytes count as in flight until use has returned.
func (s *Side) fetch(ctx context.Context, r dfs.Range, use func([]byte) error) error {
	return s.link.admit(ctx, r.Len, func() error {
		data := make([]byte, r.Len)
		for _, q := range (ranges{r}).split(s.link.Piece) {
			err := s.link.Pace(ctx, int(q.Len), func() error {
				_, err := s.f.ReadAt(ctx, data[q.Off-r.Off:][:q.Len], q.Off)
				return err
			})
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			if err != nil {
				return s.failedAt(q.Off, err)
			}
		}
		return use(data)
	})
}
