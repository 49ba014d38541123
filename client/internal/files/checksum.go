package files

import (
	"context"
	"io"
	"sync"

	"golang.org/x/sync/errgroup"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// sum is the CRC-32C and the length of a byte sequence.
type sum struct {
	crc uint32
	n   int64
}

func (s *sum) add(next sum) { s.crc, s.n = dfs.CombineCRC(s.crc, next.crc, next.n), s.n+next.n }

// pad adds zeros, up to n bytes in all.
func (s *sum) pad(n int64) {
	if n > s.n {
		s.add(sum{dfs.ZeroCRC(n - s.n), n - s.n})
	}
}

// Checksum returns the CRC-32C of the file's bytes. It combines the checksums that chunkservers
// store, and reads data only where none of those fits.
func (f *File) Checksum(ctx context.Context) (uint32, error) {
	a, err := f.t.Stat(ctx, &dfsv1.GetAttrRequest{Ref: f.ref(), IgnoresTime: true})
	if err != nil {
		return 0, err
	}
	var all sum
	length := a.GetLength()
	if a.GetInline() {
		err = f.sumByReading(ctx, &all, 0, min(length, dfs.InlineMax))
	}
	for first := int64(0); err == nil && first < a.GetChunks(); first += searchPage {
		var reply *dfsv1.GetChunksReply
		if reply, err = f.t.Locate(ctx, f.id, first, searchPage, false); err != nil {
			break
		}
		sums := make([]sum, len(reply.GetChunks()))
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(readsAtOnce)
		for i, k := range reply.GetChunks() {
			g.Go(func() error {
				return f.sumChunk(ctx, &sums[i], locationOf(k), min(f.chunkSize, length-k.GetIndex()*f.chunkSize))
			})
		}
		err = g.Wait()
		for i, k := range reply.GetChunks() {
			all.pad(min(length, k.GetIndex()*f.chunkSize))
			all.add(sums[i])
		}
	}
	all.pad(length)
	return all.crc, err
}

// sumChunk sums up to n bytes of a chunk. It may omit trailing zeros.
func (f *File) sumChunk(ctx context.Context, s *sum, l chunkio.Location, n int64) error {
	search, begin := dataSearch{t: f.t, unresponsive: &sync.Map{}, checksums: true}, l.Index*f.chunkSize
	for off := int64(0); off < n; {
		p := search.plan(ctx, l, off, n-off)
		if p == nil {
			s.pad(off)
			return f.sumByReading(ctx, s, begin+off, n-off)
		}
		crcs := p.GetCrcs()
		for _, e := range p.GetExtents() {
			s.pad(e.GetOffset())
			end := e.GetOffset() + e.GetLength()
			for at, stop := e.GetOffset()-int64(e.GetBefore()), end+int64(e.GetAfter()); at < stop; crcs = crcs[1:] {
				next := min(stop, at/dfs.BlockSize*dfs.BlockSize+dfs.BlockSize)
				if at == s.n && next <= end {
					s.add(sum{crcs[0], next - at})
				} else if err := f.sumByReading(ctx, s, begin+s.n, min(next, end)-s.n); err != nil { // the piece was partly overwritten
					return err
				}
				at = next
			}
		}
		if off += p.GetLength(); off >= p.GetChunkLength() {
			break
		}
	}
	return nil
}

// sumByReading adds n bytes at an offset of the file.
func (f *File) sumByReading(ctx context.Context, s *sum, off, n int64) error {
	buf := make([]byte, min(n, partBytes))
	for end := off + n; off < end; off += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), end-off)]
		got, err := f.ReadAt(ctx, buf, off)
		if err != nil && err != io.EOF {
			return err
		}
		clear(buf[got:]) // the file was truncated meanwhile
		s.add(sum{dfs.CRC(buf), int64(len(buf))})
	}
	return nil
}
