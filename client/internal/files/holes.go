package files

import (
	"context"
	"errors"
	"sync"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// searchPage is how many chunks one RPC locates in a search for data. It is the leader's maximum.
const searchPage = 1024

// planTimeout bounds one ReadPlan RPC to a chunkserver.
const planTimeout = 3 * time.Second

// EachData calls each, in order, for the ranges of [off, end) that may hold data. It stops at the
// first error.
func (f *File) EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error {
	s := dataSearch{t: f.t, each: each, unresponsive: &sync.Map{}}
	for first := off / f.chunkSize; first*f.chunkSize < end; first += searchPage {
		reply, err := f.t.Locate(ctx, f.id, first, searchPage, false)
		if err != nil {
			return err
		}
		a := reply.GetAttr()
		if a.GetInline() { // everything after the inline bytes is zero
			s.found.add(off, min(end, a.GetLength(), int64(len(reply.GetInlineData()))))
			return s.flush()
		}
		for _, k := range reply.GetChunks() {
			l := locationOf(k)
			begin := l.Index * f.chunkSize
			from, to := max(off, begin), min(end, begin+f.chunkSize)
			if a.GetHoles() > 0 {
				s.chunk(ctx, l, from-begin, to-begin)
			} else {
				s.found.add(from, to)
			}
			if err := s.flush(); err != nil {
				return err
			}
			if err := ctx.Err(); err != nil {
				return err
			}
		}
		if first+searchPage >= a.GetChunks() {
			break
		}
	}
	return nil
}

// dataSearch collects the ranges of a file that hold data.
type dataSearch struct {
	t            *Table
	each         func(from, to int64) error
	found        ranges    // not passed to each yet
	unresponsive *sync.Map // has the servers that do not return read plans
	checksums    bool      // the plans must have them
}

// flush passes the collected ranges to each.
func (s *dataSearch) flush() error {
	for _, part := range s.found {
		if err := s.each(part.Off, part.End()); err != nil {
			return err
		}
	}
	s.found = s.found[:0]
	return nil
}

// chunk looks for data in [from, to) of a chunk. It returns false if it has had to assume some.
func (s *dataSearch) chunk(ctx context.Context, l chunkio.Location, from, to int64) (exact bool) {
	begin := l.Index * l.ChunkSize
	for from < to {
		p := s.plan(ctx, l, from, to-from)
		if p == nil {
			s.found.add(begin+from, begin+to)
			return false
		}
		for _, e := range p.GetExtents() {
			s.found.add(begin+e.GetOffset(), begin+e.GetOffset()+e.GetLength())
		}
		if from += p.GetLength(); from >= p.GetChunkLength() {
			break
		}
	}
	return true
}

// plan asks a chunk's replicas in turn for a read plan of n bytes at off, as for a local read
// (docs/design/read-path.md). It returns nil if none provides one.
func (s *dataSearch) plan(ctx context.Context, l chunkio.Location, off, n int64) *dfsv1.ReadPlanReply {
	valid := validHoles
	if s.checksums {
		valid = chunkio.ValidPlan
	}
	for _, r := range l.ReplicasFor(off, 1) {
		if _, failed := s.unresponsive.Load(r.Server); failed || !r.Alive || r.Addr == "" {
			continue
		}
		cc, err := s.t.pool.GetDedicated(r.Addr, r.Server)
		if err != nil {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, planTimeout)
		reply, err := dfsv1.NewChunkClient(cc).ReadPlan(limited, &dfsv1.ReadPlanRequest{
			Chunk: uint64(l.Chunk), Version: uint64(l.Version), Offset: off, Length: min(n, dfs.MaxPlan), Permit: []byte(r.Permit), WithoutLog: true,
			AsOf: uint64(l.AsOf), OnlyHoles: !s.checksums,
		})
		cancel()
		s.t.Masters.HeardOfPowerFailure(reply.GetPowerFailedAt())
		if err == nil && valid(reply, off, min(n, dfs.MaxPlan)) {
			return reply
		}
		if errors.Is(err, dfserr.ErrUnsupported) || errors.Is(err, dfserr.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
			s.unresponsive.Store(r.Server, true)
		}
	}
	return nil
}

// validHoles reports whether a reply describes a prefix of n bytes at off, by ascending extents.
func validHoles(p *dfsv1.ReadPlanReply, off, n int64) bool {
	if p.GetLength() < 0 || p.GetLength() > n || p.GetLength() == 0 && off < p.GetChunkLength() {
		return false
	}
	end := off + p.GetLength()
	for _, e := range p.GetExtents() {
		if e.GetOffset() < off || !dfs.CheckRange(e.GetOffset(), e.GetLength(), end) {
			return false
		}
		off = e.GetOffset() + e.GetLength()
	}
	return true
}
