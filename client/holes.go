package client

import (
	"context"
	"errors"

	"dfs/client/chunkio"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// What a program needs to copy a file with holes as one with holes: where there is something in it,
// and a way to leave the rest out.

// searchPage is how many chunks one call locates while a file is searched for data: as many as the
// master answers.
const searchPage = 1024

// EachData calls each for the parts of the file's bytes [off, end) that may hold something, in
// order; two of them may touch. All other bytes there are in holes: they were never written, or
// were punched, and read as zero. What was acknowledged before the call is found; of what is
// written during it any part may be. Where it cannot be learnt what a chunk holds, all of it
// counts. An error of each ends the search, and is returned as it is.
func (f *File) EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error {
	if err := f.useFor("seek", false); err != nil {
		return err
	}
	if err := checkSpan(off, end-off); err != nil {
		return pathErr("seek", f.name, err)
	}
	if err := f.Land(ctx); err != nil {
		return err
	}
	s := dataSearch{c: f.c, each: each, mute: map[dfs.ServerID]bool{}}
	for first := off / f.chunkSize; first*f.chunkSize < end; first += searchPage {
		reply, err := f.c.getChunks(ctx, f.inode, first, searchPage, false)
		if err != nil {
			return pathErr("seek", f.name, err)
		}
		a := reply.GetAttr()
		if a.GetInline() { // beyond the bytes in the inode there are only zeros
			s.add(off, min(end, a.GetLength(), int64(len(reply.GetInlineData()))))
			return s.flush()
		}
		for _, k := range reply.GetChunks() {
			l := locationOf(k)
			begin := l.Index * f.chunkSize
			from, to := max(off, begin), min(end, begin+f.chunkSize)
			if a.GetHoles() > 0 {
				s.chunk(ctx, l, from-begin, to-begin)
			} else {
				s.add(from, to)
			}
			if err := s.flush(); err != nil {
				return err
			}
			if err := ctx.Err(); err != nil {
				return pathErr("seek", f.name, err)
			}
		}
		if first+searchPage >= a.GetChunks() {
			break
		}
	}
	return nil
}

// dataSearch gathers what the chunks of a file hold.
type dataSearch struct {
	c     *Client
	each  func(from, to int64) error
	found [][2]int64            // not told yet
	mute  map[dfs.ServerID]bool // servers that do not say what a replica holds
}

// add notes that there is something in [from, to) of the file, after all that was noted before.
func (s *dataSearch) add(from, to int64) {
	if from >= to {
		return
	}
	if n := len(s.found); n > 0 && s.found[n-1][1] == from {
		s.found[n-1][1] = to
		return
	}
	s.found = append(s.found, [2]int64{from, to})
}

// flush tells what was found.
func (s *dataSearch) flush() error {
	for _, part := range s.found {
		if err := s.each(part[0], part[1]); err != nil {
			return err
		}
	}
	s.found = s.found[:0]
	return nil
}

// chunk looks for data in [from, to) of a chunk.
func (s *dataSearch) chunk(ctx context.Context, l chunkio.Location, from, to int64) {
	begin := l.Index * l.ChunkSize
	for from < to {
		p := s.plan(ctx, l, from, to-from)
		if p == nil {
			s.add(begin+from, begin+to)
			return
		}
		for _, e := range p.GetExtents() {
			s.add(begin+e.GetOffset(), begin+e.GetOffset()+e.GetLength())
		}
		if from += p.GetLength(); from >= p.GetChunkLength() {
			return
		}
	}
}

// plan asks the replicas of a chunk in turn what lies where from off on, as for a local read
// (docs/adr/0021-short-circuit-reads.md); nil: none says.
func (s *dataSearch) plan(ctx context.Context, l chunkio.Location, off, n int64) *dfsv1.ReadPlanReply {
	for _, r := range l.Replicas {
		if !r.Alive || r.Addr == "" || s.mute[r.Server] {
			continue
		}
		cc, err := s.c.dataPool.GetCalls(r.Addr, r.Server)
		if err != nil {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, statTimeout)
		reply, err := dfsv1.NewChunkClient(cc).ReadPlan(limited, &dfsv1.ReadPlanRequest{
			Chunk: uint64(l.Chunk), Version: uint64(l.Version), Offset: off, Length: min(n, dfs.MaxPlan), Permit: []byte(r.Permit),
		})
		cancel()
		if err == nil && chunkio.SoundPlan(reply, off, min(n, dfs.MaxPlan)) {
			return reply
		}
		if errors.Is(err, dfserr.ErrUnsupported) || errors.Is(err, dfserr.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
			s.mute[r.Server] = true
		}
	}
	return nil
}

// Skip leaves out n bytes: what Write takes next goes that much further on. In a new file the bytes
// between are a hole. The file does not grow by it before something is written behind: Truncate
// gives it a hole at its end. Not for a File opened with O_APPEND.
func (w *BufferedWriter) Skip(n int64) error {
	if err := w.f.useFor("write", true); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	err := w.err
	switch {
	case err != nil:
	case w.appends():
		err = dfserr.Errorf(dfserr.ErrInvalid, "Skip on a file opened with O_APPEND")
	default:
		err = checkSpan(w.off+int64(w.n), n)
	}
	if err == nil && w.n > 0 {
		err = w.pushLocked(w.f.ctx)
	}
	if err == nil {
		w.off += n
	}
	return pathErr("write", w.f.name, err)
}
