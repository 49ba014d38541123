package files

import (
	"context"
	"sync"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/internal/dfs"
)

// A chunk lies on one disk, and the client's read-ahead is much shorter than a chunk. So a scan
// asks the servers of its next bytes to cache them. The bytes stay there, and the reads are the
// usual ones, so this costs the client no memory, and cannot return old data.

// readInScan is readExisting for a part that may belong to a scan.
func (f *File) readInScan(ctx context.Context, q *part, l chunkio.Location) {
	unit := min(dfs.PrefetchSize, f.chunkSize)
	s, cachedAt, due := f.scans.advance(q.index*f.chunkSize+q.off, int64(len(q.dst)), unit)
	if due.Len > 0 {
		f.t.Tasks.Go(func() { f.announce(s, due, unit) })
	}
	l.CachedAt = cachedAt
	began := time.Now()
	f.readExisting(ctx, q, l)
	f.scans.finish(s, time.Since(began), q.diskTime)
}

// announce has a range of the file prefetched, in parts of the size unit.
func (f *File) announce(s *scan, due dfs.Range, unit int64) {
	ctx, cancel := context.WithTimeout(f.t.Tasks.Life, MaxLocationTTL)
	defer cancel()
	f.mu.Lock()
	end := min(due.End(), f.known*f.chunkSize)
	f.mu.Unlock()
	var parts []part
	for off := due.Off; off < end; off += unit {
		parts = append(parts, part{index: off / f.chunkSize, off: off % f.chunkSize, at: off})
	}
	if len(parts) == 0 {
		return
	}
	locations, _ := f.locate(ctx, parts, false) // After a failure, the reads ask again.
	var wg sync.WaitGroup
	for _, q := range parts {
		if l, ok := locations[q.index]; ok {
			wg.Go(func() { f.scans.place(s, q.at, unit, f.t.Chunks.Prefetch(ctx, l, dfs.Range{Off: q.off, Len: unit})) })
		}
	}
	wg.Wait()
}
