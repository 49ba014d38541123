package files

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/digest"
	dfsv1 "dfs/proto/dfs/v1"
)

// A patch works on several windows at once, and on several ranges in each. A window is an aligned
// range that lies in one chunk of each file, and that one call can hash.
const (
	windowsAtOnce = 16
	rangesAtOnce  = 32
)

// Patch gives the file To the bytes, holes and length of From, which is in a snapshot of any
// cluster. It writes only what differs (docs/design/mirror.md). Nobody else may write To meanwhile.
type Patch struct {
	From, To *Side
	// BaseFrom and BaseTo are nil, or two equal files in snapshots of the respective clusters.
	BaseFrom, BaseTo *Side
	// Writable returns To's file, open for writing. It is called concurrently before each change,
	// and never if the files are equal. The caller of Run syncs and closes that file.
	Writable func() (*File, error)
	Copied   *atomic.Int64 // counts the bytes written
}

// Run applies the patch, once. An error in reading a chunk is an *UnreadableError.
func (p *Patch) Run(ctx context.Context) error {
	var unsynced error
	if p.To.attr.GetChunks() > 0 {
		// A killed run may have left writes that compare as equal, and that a power cut would undo.
		unsynced = p.To.failedAt(0, p.To.f.Sync(ctx, true))
	}
	return cmp.Or(p.apply(ctx), unsynced) // if a chunk is lost, only a read can tell which
}

func (p *Patch) apply(ctx context.Context) error {
	if err := p.layOut(ctx); err != nil || p.From.attr.GetChunks() == 0 {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(1 + windowsAtOnce)
	g.Go(func() error {
		return p.eachWindow(ctx, func(w window) { g.Go(func() error { return p.patchWindow(ctx, w) }) })
	})
	return g.Wait()
}

// layOut sets the inline data and the length. A quota thus refuses a file before any of it is sent.
func (p *Patch) layOut(ctx context.Context) error {
	from, length := p.From, p.To.length
	anew := !bytes.Equal(from.inline, p.To.inline) || from.attr.GetChunks() == 0 && p.To.attr.GetChunks() > 0
	if !anew && length == from.length {
		return nil
	}
	f, err := p.Writable()
	if err != nil {
		return err
	}
	if anew {
		if err := f.Truncate(ctx, 0); err != nil {
			return err
		}
		f.setInline(true)
		if _, err := f.WriteAt(ctx, from.inline, 0); err != nil {
			return err
		}
		length = int64(len(from.inline))
		p.Copied.Add(length)
	}
	if length == from.length {
		return nil
	}
	return p.To.failedAt(min(length, from.length), f.Truncate(ctx, from.length))
}

// window is a range of both files, with their chunks there. A chunk is nil for a hole.
type window struct {
	dfs.Range
	from, to *dfsv1.ChunkConfig
	toKept   bool // To is as in the base here
}

// baseEnd returns the offset up to which the chunks of the base say what is unchanged.
func (p *Patch) baseEnd() int64 {
	from, to := p.BaseFrom, p.BaseTo
	if from == nil || to == nil || len(from.inline)+len(to.inline) > 0 ||
		from.f.chunkSize != p.From.f.chunkSize || to.f.chunkSize != p.To.f.chunkSize {
		return 0
	}
	return min(from.length, to.length, p.To.length)
}

// eachWindow calls each for the windows in which the files may differ.
func (p *Patch) eachWindow(ctx context.Context, each func(window)) error {
	size, baseEnd := min(dfs.MaxDigest, p.From.f.chunkSize, p.To.f.chunkSize), p.baseEnd()
	for off := int64(0); off < p.From.length && ctx.Err() == nil; {
		nextFrom, from, errFrom := p.From.next(ctx, off)
		nextTo, to, errTo := p.To.next(ctx, off)
		if err := cmp.Or(errFrom, errTo); err != nil {
			return err
		}
		if from == nil && to == nil {
			off = min(nextFrom, nextTo)
			continue
		}
		w, fromKept := window{Range: dfs.Range{Off: off, Len: min(size, p.From.length-off)}, from: from, to: to}, false
		if w.End() <= baseEnd {
			fromKept, errFrom = p.BaseFrom.has(ctx, off, from)
			w.toKept, errTo = p.BaseTo.has(ctx, off, to)
			if err := cmp.Or(errFrom, errTo); err != nil {
				return err
			}
		}
		if !fromKept || !w.toKept {
			each(w)
		}
		off += size
	}
	return ctx.Err()
}

// patchWindow makes one window equal.
func (p *Patch) patchWindow(ctx context.Context, w window) (err error) {
	var want, have ranges
	if w.from != nil {
		want, err = p.From.data(ctx, w.Range)
	}
	if w.to != nil && err == nil {
		have, err = p.To.data(ctx, w.Range)
	}
	if err != nil {
		return err
	}
	extra := have.minus(want)
	equal, err := p.equalIn(ctx, have.minus(extra))
	if err != nil {
		return err
	}
	missing := want.minus(equal)
	if len(missing)+len(extra) == 0 && len(want) > 0 && p.mayLackCount(w) {
		missing.add(want[0].Off, want[0].Off+1)
	}
	if len(missing)+len(extra) == 0 {
		return nil
	}
	f, err := p.Writable()
	if err != nil {
		return err
	}
	f.setInline(false) // an inode would store the holes between small writes as zeros
	if err := eachRange(ctx, extra, func(ctx context.Context, _ int, r dfs.Range) error { return f.Zero(ctx, r.Off, r.Len) }); err != nil {
		return err
	}
	return p.copy(ctx, f, missing)
}

// mayLackCount reports whether a killed run may have written the chunk in a window, and never told
// the leader its count of holes. Rewriting one byte yields that count.
func (p *Patch) mayLackCount(w window) bool {
	from, to := p.From.attr, p.To.attr
	return !w.toKept && w.to.GetStripe() == nil && from.GetHoles() != to.GetHoles() && from.GetMtimeNs() != to.GetMtimeNs()
}

// equalIn returns those of some bytes of a window that lie in equal blocks.
func (p *Patch) equalIn(ctx context.Context, both ranges) (ranges, error) {
	if len(both) == 0 {
		return nil, nil
	}
	pieces := both.widened(digest.PieceSize, p.From.length)
	all := dfs.Range{Off: pieces[0].Off, Len: pieces[len(pieces)-1].End() - pieces[0].Off}
	want, err := p.From.digests(ctx, all, digest.PieceSize)
	if err != nil {
		return nil, err
	}
	coarse, err := p.differing(ctx, all, digest.PieceSize, want)
	if err != nil {
		return nil, err
	}
	coarse = coarse.split(dfs.FrameSize)
	fine := make([]ranges, len(coarse))
	err = eachRange(ctx, coarse, func(ctx context.Context, i int, r dfs.Range) error {
		want, ok, err := p.From.askDigests(ctx, r, dfs.BlockSize)
		if fine[i] = (ranges{r}); ok { // otherwise the whole range is copied
			fine[i], err = p.differing(ctx, r, dfs.BlockSize, want)
		}
		return err
	})
	return both.minus(slices.Concat(fine...)), err
}

// differing returns the pieces of r in which To lacks the wanted digests.
func (p *Patch) differing(ctx context.Context, r dfs.Range, size int64, want [][]byte) (differ ranges, err error) {
	have, err := p.To.digests(ctx, r, size)
	pieces := ranges{r}.split(size)
	zeros := make([][]byte, len(pieces))
	want, have = append(want, zeros...), append(have, zeros...)
	for i, piece := range pieces {
		if !bytes.Equal(want[i], have[i]) {
			differ.add(piece.Off, piece.End())
		}
	}
	return differ, err
}

// copy writes some bytes of From to f. It reads each block once, however many ranges it has.
func (p *Patch) copy(ctx context.Context, f *File, missing ranges) error {
	reads := missing.widened(dfs.BlockSize, p.From.length).split(p.From.link.Piece)
	return eachRange(ctx, reads, func(ctx context.Context, _ int, r dfs.Range) error {
		return p.From.fetch(ctx, r, func(data []byte) error {
			for _, q := range missing.within(r) {
				if _, err := f.WriteAt(ctx, data[q.Off-r.Off:][:q.Len], q.Off); err != nil {
					return err
				}
				p.Copied.Add(q.Len)
			}
			return nil
		})
	})
}

// eachRange calls do for several ranges at a time, until one call fails.
func eachRange(ctx context.Context, all ranges, do func(ctx context.Context, i int, r dfs.Range) error) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(rangesAtOnce)
	for i := 0; i < len(all) && running.Err() == nil; i++ {
		g.Go(func() error { return do(running, i, all[i]) })
	}
	return cmp.Or(g.Wait(), ctx.Err())
}
