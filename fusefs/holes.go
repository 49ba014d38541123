package fusefs

import (
	"context"
	"errors"
	"sort"
	"sync"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file implements SEEK_DATA and SEEK_HOLE. When in doubt it reports data, because programs do
// not read holes.

// lseek answers LSEEK. It may wait for other requests.
func (s *Server) lseek(ctx context.Context, r *wire.LseekRequest) error {
	h, err := s.file(r.Handle)
	if err != nil {
		return err
	}
	if s.pages.Mappable(h.inode) { // the kernel does not write dirty mapped pages before LSEEK
		if err := s.awaitStores(ctx, h.inode); err != nil {
			return err
		}
	}
	state := fileState{lease: s.backend.Lease(h.inode), changes: h.file.Changes()}
	a, err := s.backend.GetAttr(ctx, h.inode)
	if err == nil {
		err = s.confirm(ctx, r.Handle)
	}
	if err != nil {
		return err
	}
	state.ctimeNS, state.length = a.CtimeNS, a.Length
	search := h.file.EachData
	if a.Allocated >= a.Length {
		search = func(_ context.Context, off, end int64, each func(from, to int64) error) error { return each(off, end) }
	}
	off, err := h.extents.seek(ctx, state, search, r.Offset, r.Whence == unix.SEEK_DATA)
	if err != nil {
		return err
	}
	out := wire.NewReply(8)
	out.U64(uint64(off))
	s.send(&r.Header, out)
	return nil
}

// fileState identifies a file's layout of holes, provided that there is a lease.
type fileState struct {
	lease, changes  uint64
	ctimeNS, length int64
}

// extent is the bytes [from, to) of a file.
type extent struct{ from, to int64 }

// extents caches, per handle, where a part of the file has data. A program that copies a file seeks
// twice for each extent.
type extents struct {
	mu    sync.Mutex
	state fileState // guarded by mu
	part  extent    // guarded by mu
	data  []extent  // guarded by mu: all extents in part, sorted and non-adjacent
}

const (
	// holeUnit is the granularity of holes, as on a local disk. Some programs rely on it.
	holeUnit = 4096
	// A search stops searchBytes after the first data, or after searchExtents extents. Without a
	// lease it stops after the first extent.
	searchBytes   = 256 * dfs.MiB
	searchExtents = 1 << 16
)

// eachData is File.EachData.
type eachData func(ctx context.Context, off, end int64, each func(from, to int64) error) error

// seek returns the start of the next data or the next hole at or after off. The end of the file
// counts as a hole.
func (e *extents) seek(ctx context.Context, state fileState, search eachData, off int64, data bool) (int64, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if state != e.state || state.lease == 0 {
		e.state, e.part = state, extent{}
	}
	inside := off >= 0 && off < state.length
	for inside && off < state.length {
		if off < e.part.from || off >= e.part.to {
			if err := e.searchLocked(ctx, search, off/holeUnit*holeUnit); err != nil {
				return 0, err
			}
		}
		next := extent{e.part.to, e.part.to}
		if i := sort.Search(len(e.data), func(i int) bool { return e.data[i].to > off }); i < len(e.data) {
			next = e.data[i]
		}
		switch {
		case data == (next.from <= off):
			return off, nil
		case data:
			off = next.from
		default:
			off = next.to
		}
	}
	if data || !inside {
		return 0, dfserr.ErrNoSuchOffset
	}
	return state.length, nil
}

// searchLocked loads the extents of a part that begins at off.
func (e *extents) searchLocked(ctx context.Context, search eachData, off int64) error {
	enough := errors.New("enough")
	e.part, e.data = extent{}, e.data[:0]
	end := e.state.length
	err := search(ctx, off, end, func(from, to int64) error {
		from, to = from/holeUnit*holeUnit, min(end, (to+holeUnit-1)/holeUnit*holeUnit)
		if n := len(e.data); n > 0 && e.data[n-1].to >= from {
			e.data[n-1].to = to
		} else {
			e.data = append(e.data, extent{from, to})
		}
		if e.state.lease != 0 && to-e.data[0].from < searchBytes && len(e.data) < searchExtents {
			return nil
		}
		end = to
		return enough
	})
	if err != nil && !errors.Is(err, enough) {
		return err
	}
	e.part = extent{off, end}
	return nil
}

// awaitStores waits until the dirty mapped pages of a file are written. Before Linux 6.16 a page
// counts as clean once its WRITE is queued, so it also waits for those requests.
func (s *Server) awaitStores(ctx context.Context, inode dfs.InodeID) error {
	s.dropPages(inode)
	if err := s.drain(ctx, inode); err != nil && !errors.Is(err, fuse.ErrNotCached) {
		return err
	}
	return s.awaitRunning(ctx, func(r any) bool {
		w, ok := r.(*fuse.WriteRequest)
		return ok && w.Node == fuse.NodeID(inode) && w.Flags&fuse.WriteCache != 0
	})
}
