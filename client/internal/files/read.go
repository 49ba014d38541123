package files

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// readsAtOnce bounds the parts that one large read fetches concurrently.
const readsAtOnce = 8

// partBytes is the size of a part when reads are local: one read plan, or several frames.
const partBytes = 4 * dfs.FrameSize

// part is the piece of a read that lies in one chunk.
type part struct {
	index  int64  // of the chunk
	off    int64  // in the chunk
	at     int64  // in the read
	dst    []byte // zeroed after the first have bytes
	have   int    // bytes that chunk data covers
	failed error

	diskTime time.Duration // how long it has waited for a disk, as far as that is known

	// With borrow, a reply that covers all of dst is kept in piece, and dst is left alone.
	borrow bool
	piece  *chunkio.Piece
}

func (q part) short() bool { return q.have < len(q.dst) }

// split divides a buffer into parts of up to unit bytes, aligned to unit within each chunk.
func (f *File) split(p []byte, off, unit int64) []part {
	parts := make([]part, 0, int64(len(p))/unit+2)
	for at := int64(0); at < int64(len(p)); {
		o := (off + at) % f.chunkSize
		n := min(unit-o%unit, f.chunkSize-o, int64(len(p))-at)
		parts = append(parts, part{index: (off + at) / f.chunkSize, off: o, at: at, dst: p[at : at+n]})
		at += n
	}
	return parts
}

// maxReattempts bounds the restarts of a read whose file changes its layout meanwhile.
const maxReattempts = 16

// ReadAt reads at off. A short count always comes with io.EOF.
func (f *File) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	return f.Borrow(ctx, p, off, nil)
}

// Borrow is ReadAt, but may leave the bytes in the buffers in which they arrived, and describe them
// in loan instead of filling p. With a nil loan it always fills p.
func (f *File) Borrow(ctx context.Context, p []byte, off int64, loan *Loan) (n int, err error) {
	err = f.Confirmed(ctx, func() (err error) {
		n, err = f.read(ctx, p, off, loan)
		return err
	})
	if err != nil && err != io.EOF {
		n = 0
	}
	return n, err
}

func (f *File) read(ctx context.Context, p []byte, off int64, loan *Loan) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if off >= dfs.MaxFileLength {
		return 0, io.EOF
	}
	if n, err, ok := f.t.Contents.Read(f.id, p, off); ok {
		return n, err
	}
	if err := f.awaitReplicated(ctx); err != nil {
		return 0, err
	}
	whole := len(p)
	p = p[:min(int64(whole), dfs.MaxFileLength-off)]
	for range maxReattempts {
		n, restart, err := f.readOnce(ctx, p, off, loan)
		if restart {
			continue
		}
		if err == nil && n < whole {
			err = io.EOF
		}
		return n, err
	}
	return 0, dfserr.Errorf(dfserr.ErrBusy, "the file's layout keeps changing during the operation")
}

// readOnce reads p, or the part of it before the end of the file. restart is set if the read must
// start over, because the file has become inline or was truncated.
func (f *File) readOnce(ctx context.Context, p []byte, off int64, loan *Loan) (n int, restart bool, err error) {
	if f.isInline() {
		if data, length, ok := f.pending.Bytes(); ok {
			return CopyInline(p, off, data, length), false, nil
		}
		reply, err := f.t.Locate(ctx, f.id, off/f.chunkSize, 1, false)
		if err != nil {
			return 0, false, err
		}
		if reply.GetAttr().GetInline() {
			f.keepBytes(reply.GetAttr(), reply.GetInlineData())
			return CopyInline(p, off, reply.GetInlineData(), reply.GetAttr().GetLength()), false, nil
		}
		f.setInline(false)
	}
	parts := f.split(p, off, f.t.ReadUnit())
	for i := range parts {
		parts[i].borrow = loan != nil
	}
	err = f.readParts(ctx, parts, false)
	if err == nil && !slices.ContainsFunc(parts, part.short) {
		loan.take(parts)
		return len(p), false, nil
	}
	for i := range parts {
		parts[i].settle()
	}
	if err != nil {
		return 0, false, err
	}
	// The read was short: the file ends, has a hole, or has just grown. Get the length first and
	// then reread, because bytes below a published length that no chunk has by then are zeros.
	a, err := f.attrNow(ctx)
	if err != nil {
		return 0, false, err
	}
	if a.InInode() {
		f.setInline(true)
		return 0, true, nil
	}
	end := int(max(0, min(int64(len(p)), a.Length-off)))
	var missing []part
	for _, q := range parts {
		if q.at+int64(q.have) < int64(end) && q.have < len(q.dst) {
			q.have = 0
			q.dst = q.dst[:min(int64(len(q.dst)), int64(end)-q.at)]
			missing = append(missing, q)
		}
	}
	if len(missing) > 0 {
		if err := f.awaitReplicated(ctx); err != nil { // the length may include a newer write-back
			return 0, false, err
		}
		if err := f.readParts(ctx, missing, true); err != nil {
			return 0, false, err
		}
		if slices.ContainsFunc(missing, part.short) {
			// They are zeros, unless the file has just been truncated. In that case the length
			// predates the truncation, and the bytes follow it.
			now, err := f.attrNow(ctx)
			if err != nil || now.Length < a.Length {
				return 0, err == nil, err
			}
		}
	}
	return end, false, nil
}

// attrNow returns the file's attributes, from the cache if they are leased.
func (f *File) attrNow(ctx context.Context) (metacache.Attr, error) {
	if a, ok := f.t.Tree.Attr(f.id); ok {
		return a, nil
	}
	a, err := f.t.Stat(ctx, &dfsv1.GetAttrRequest{Ref: f.ref(), IgnoresTime: true})
	return metacache.AttrOf(a), err
}

// CopyInline reads from inline bytes, which are padded with zeros up to the file's length.
func CopyInline(p []byte, off int64, data []byte, length int64) int {
	n := int(max(0, min(int64(len(p)), length-off)))
	p = p[:n]
	copied := 0
	if off < int64(len(data)) {
		copied = copy(p, data[off:])
	}
	clear(p[copied:])
	return n
}

// readParts fills the parts from their chunks concurrently, and zeroes what no chunk has. With
// fresh, it ignores cached locations.
func (f *File) readParts(ctx context.Context, parts []part, fresh bool) error {
	if len(parts) == 1 && !fresh {
		if l, ok := f.t.located.Get(f.id, parts[0].index); ok {
			f.readPart(ctx, &parts[0], l, true)
			return parts[0].failed
		}
	}
	locations, err := f.locate(ctx, parts, fresh)
	if err != nil {
		return err
	}
	read := func(q *part) {
		l, ok := locations[q.index]
		f.readPart(ctx, q, l, ok)
	}
	if len(parts) == 1 {
		read(&parts[0])
		return parts[0].failed
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	next := make(chan *part)
	for range min(readsAtOnce, len(parts)) {
		wg.Go(func() {
			for q := range next {
				if read(q); q.failed != nil {
					cancel()
				}
			}
		})
	}
	for i := range parts {
		next <- &parts[i]
	}
	close(next)
	wg.Wait()
	for i := range parts { // prefer the root cause to the cancellations that it triggered
		if err := parts[i].failed; err != nil && !errors.Is(err, context.Canceled) {
			return err
		}
	}
	for i := range parts {
		if parts[i].failed != nil {
			return parts[i].failed
		}
	}
	return nil
}

// locate finds the chunks of parts, which are in ascending order. Holes are absent.
func (f *File) locate(ctx context.Context, parts []part, fresh bool) (map[int64]chunkio.Location, error) {
	found := make(map[int64]chunkio.Location, 1)
	first, last := int64(-1), int64(-1)
	for i := range parts {
		index := parts[i].index
		if _, ok := found[index]; ok {
			continue
		}
		if l, ok := f.t.located.Get(f.id, index); ok && !fresh {
			found[index] = l
			continue
		}
		if first < 0 {
			first = index
		}
		last = index
	}
	if first < 0 {
		return found, nil
	}
	asking, before := ctx, map[int64]chunkio.Location(nil)
	if !fresh {
		if before = f.locatedLast(parts, found); before != nil {
			if f.t.Masters.LastFailure() != nil {
				return before, nil
			}
			var cancel context.CancelFunc
			asking, cancel = context.WithTimeout(ctx, locateTimeout)
			defer cancel()
		}
	}
	for ; first <= last; first += ChunksPage {
		reply, err := f.t.Locate(asking, f.id, first, uint32(min(ChunksPage, last-first+1)), false)
		if err != nil && before != nil && asking.Err() != nil && ctx.Err() == nil {
			return before, nil
		}
		if err != nil {
			return nil, err
		}
		for _, k := range reply.GetChunks() {
			found[k.GetIndex()] = locationOf(k)
		}
	}
	return found, nil
}

// LocateAhead caches the locations of the chunks that hold n bytes from off on, so that reads of
// them need not wait for the leader.
func (f *File) LocateAhead(ctx context.Context, off, n int64) {
	first, last := off/f.chunkSize, (off+n-1)/f.chunkSize
	_, _ = f.t.Locate(ctx, f.id, first, uint32(min(last-first+1, ChunksPage)), false) // after a failure, the reads ask again
}

// locateTimeout is how long a read waits for the leader if it could use expired locations.
const locateTimeout = 100 * time.Millisecond

// locatedLast returns the locations of all parts, including expired ones up to MaxLocationTTL old,
// or nil if any is missing. The leader allows for reads with locations of that age.
func (f *File) locatedLast(parts []part, found map[int64]chunkio.Location) map[int64]chunkio.Location {
	all := maps.Clone(found)
	for i := range parts {
		index := parts[i].index
		if _, ok := all[index]; ok {
			continue
		}
		l, ok := f.t.located.Last(f.id, index)
		if !ok {
			return nil
		}
		all[index] = l
	}
	return all
}

// ReadUnit returns the preferred size of a read. It is larger for local reads, which need only one
// small RPC.
func (t *Table) ReadUnit() int64 {
	if t.Chunks.ReadsLocally() {
		return partBytes
	}
	return dfs.FrameSize
}

// readPart reads one part from its chunk, if that exists.
func (f *File) readPart(ctx context.Context, q *part, l chunkio.Location, exists bool) {
	switch {
	case !exists:
		clear(q.dst)
	case f.t.Prefetches && len(q.dst) >= scanRead:
		f.readInScan(ctx, q, l)
	default:
		f.readExisting(ctx, q, l)
	}
}

// readExisting reads one part from its chunk.
func (f *File) readExisting(ctx context.Context, q *part, l chunkio.Location) {
	began := time.Now()
	if info, ok := f.t.Chunks.ReadLocal(ctx, l, f.t.Tree.DataVersion(f.id), q.off, q.dst); ok {
		q.have, q.diskTime = info.Len, localDiskTime(time.Since(began))
		clear(q.dst[q.have:])
		f.sawVersion(q.index, l, info.Version)
		return
	}
	if q.off%dfs.FrameSize+int64(len(q.dst)) <= dfs.FrameSize {
		f.readFrame(ctx, q, l)
		clear(q.dst[q.have:])
		return
	}
	var wg sync.WaitGroup
	frames := f.split(q.dst, q.index*f.chunkSize+q.off, dfs.FrameSize)
	for i := range frames[1:] {
		wg.Go(func() { f.readFrame(ctx, &frames[1+i], l) })
	}
	f.readFrame(ctx, &frames[0], l)
	wg.Wait()
	for i := range frames {
		q.diskTime = max(q.diskTime, frames[i].diskTime)
		if frames[i].failed != nil {
			q.failed = frames[i].failed
			return
		}
	}
	for i := range frames {
		q.have += frames[i].have
		if frames[i].have < len(frames[i].dst) {
			break
		}
	}
	clear(q.dst[q.have:])
}

// sawVersion drops a cached location if a read has seen a newer version of the chunk.
func (f *File) sawVersion(index int64, l chunkio.Location, v dfs.Version) {
	if v > l.Version && l.AsOf == 0 {
		f.t.located.Drop(f.id, index)
	}
}

// readFrame reads a part of at most a frame. The range is widened to whole blocks, so that the
// checksums verified are those that the writer made.
func (f *File) readFrame(ctx context.Context, q *part, l chunkio.Location) {
	from := q.off - q.off%dfs.BlockSize
	to := min((q.off+int64(len(q.dst))+dfs.BlockSize-1)/dfs.BlockSize*dfs.BlockSize, f.chunkSize)
	piece, err := f.t.Chunks.Read(ctx, l, from, to-from)
	switch {
	case errors.Is(err, dfserr.ErrNotExist) && l.AsOf != 0: // a snapshot's chunk must not turn into a hole
		q.failed = dfserr.Errorf(dfserr.ErrStateLost, "chunk %s", l.Chunk)
	case errors.Is(err, dfserr.ErrNotExist): // the chunk was removed by a truncation, or replaced
		f.t.located.Drop(f.id, q.index)
	case err != nil:
		q.failed = err
	default:
		f.sawVersion(q.index, l, piece.Version)
		q.diskTime = piece.DiskTime
		q.have, q.piece = int(max(0, min(int64(len(q.dst)), piece.Off+piece.Len-q.off))), piece
		if !q.borrow || q.short() {
			q.settle()
		}
	}
}
