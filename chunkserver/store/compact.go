package store

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A chunk that is written in small pieces all over is read piece by piece. It is compacted for that
// reason alone once it has manyExtents of less than smallExtent bytes on average, but only when
// nobody writes it any more (CompactIdle): while somebody does, its log would be written anew for a
// quarter of a chunk each time. Unless the pieces are so small that the index would grow out of
// proportion.
const (
	manyExtents = 8192
	smallExtent = 32 * dfs.KiB
	tinyExtent  = dfs.BlockSize
)

// scattered reports whether the chunk's bytes lie in many pieces that are smaller than size on
// average, and in more than a compaction would leave.
func (x *index) scattered(size int64) bool {
	n := x.extents.count
	return n > manyExtents && n > 2*x.baseExt && x.extents.live/int64(n) < size
}

// compactIfWorthwhile asks for a compaction when more than half of the log is garbage; appendMu is
// held.
func (st *openLog) compactIfWorthwhile() {
	if x := st.x; st.r.overwritten.Load() > x.end/2 || x.scattered(tinyExtent) {
		st.r.wantCompaction(x.end)
	}
}

// CompactIdle asks for a compaction of the replicas that are very fragmented and have not been
// written since the call before this one. It may wait for the disks.
func (s *Store) CompactIdle() {
	s.mu.Lock()
	open := slices.Clone(s.open)
	s.mu.Unlock()
	for _, r := range open {
		r.openMu.Lock()
		st := r.st
		r.openMu.Unlock()
		if st == nil {
			continue
		}
		st.mu.Lock()
		idle := st.x.lastSeq == st.idleCheckSeq
		st.idleCheckSeq = st.x.lastSeq
		end, scattered := st.x.end, st.corrupt == nil && st.x.scattered(smallExtent)
		st.mu.Unlock()
		if idle && scattered {
			r.wantCompaction(end)
		}
	}
}

// wantCompaction has the replica compacted in the background, if its log, of so many bytes, is long
// enough for that.
func (r *Replica) wantCompaction(size int64) {
	s := r.s
	if s.opts.NoCompaction || size < s.opts.CompactMin {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || r.queued {
		return
	}
	r.queued = true
	r.disk.toCompact = append(r.disk.toCompact, r)
	s.startCompactingLocked(r.disk)
}

// startCompacting has a disk's logs compacted in the background that are worth it. False: there are
// none, as was found a moment ago.
func (s *Store) startCompacting(d *disk) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.opts.NoCompaction || s.closed || d.failed() != nil {
		return false
	}
	if !d.compacting && time.Since(d.nothingToReclaimAt) < reclaimBackoff {
		return false
	}
	s.startCompactingLocked(d)
	return true
}

func (s *Store) startCompactingLocked(d *disk) {
	if !d.compacting {
		d.compacting = true
		s.wg.Add(1)
		go s.compactDisk(d)
	}
}

// compactDisk compacts one log after the other and ends. Where room is short, what gives most of it
// back comes first. close waits for it.
func (s *Store) compactDisk(d *disk) {
	defer s.wg.Done()
	for {
		share := d.shortage()
		if share > 0 && s.reclaimSpace(d, share) && s.background.Err() == nil {
			continue
		}
		s.mu.Lock()
		if share > 0 {
			d.nothingToReclaimAt = time.Now()
		}
		if len(d.toCompact) == 0 || s.closed {
			d.compacting = false
			s.mu.Unlock()
			return
		}
		r := d.toCompact[0]
		d.toCompact = d.toCompact[1:]
		s.mu.Unlock()
		_ = s.compact(r) // has been logged
		s.mu.Lock()
		r.queued = false
		s.mu.Unlock()
	}
}

// compact compacts a log in the background, and logs how that went.
func (s *Store) compact(r *Replica) error {
	err := r.rewrite(s.background, rewriteOptions{speculative: true})
	if errors.Is(err, errUncommitted) {
		err = r.Compact(s.background)
	}
	switch {
	case err == nil:
		s.logger.Debug("compacted", "chunk", r.id)
	case errors.Is(err, dfserr.ErrBusy), errors.Is(err, dfserr.ErrClosed), errors.Is(err, dfserr.ErrNotExist), errors.Is(err, dfserr.ErrNoSpace), errors.Is(err, context.Canceled):
		s.logger.Debug("compaction given up", "chunk", r.id, "error", err)
	default:
		s.logger.Warn("compaction failed; the log stays as it is", "chunk", r.id, "error", err)
	}
	return err
}

// catchUpRounds is how often a compaction copies what was appended meanwhile before it makes
// writers wait.
const (
	catchUpRounds = 4
	catchUpEnough = 1 * dfs.MiB
)

// Compact rewrites the log without what later mutations overwrote, merging the committed ones into
// a base. Reads and writes go on; writes wait while the last bytes are copied and made durable. The
// replica is durable afterwards. ErrBusy when another compaction of it runs or its log was replaced
// meanwhile; ErrNoSpace when the disk has not enough room for both logs; ErrCorrupt when the log is
// damaged.
func (r *Replica) Compact(ctx context.Context) error { return r.rewrite(ctx, rewriteOptions{}) }

// Repair is Compact for a replica with damaged bytes, which is whole afterwards: elsewhere returns
// bytes of the chunk that are bad here, as another replica has them. They must show all committed
// mutations; later ones among them do no harm, because those are in this log too, or will be.
// Errors are those of Compact and of elsewhere; ErrCorrupt also when what is damaged is not the
// chunk's committed bytes.
func (r *Replica) Repair(ctx context.Context, fetch func(off, n int64) ([]byte, error)) error {
	return r.rewrite(ctx, rewriteOptions{fetch: fetch})
}

// rewriteOptions says how a log is rewritten.
type rewriteOptions struct {
	fetch func(off, n int64) ([]byte, error) // of Mend
	// speculative merges also what is not known to be committed yet, and expects to hear of that before
	// the end: to leave it out, the log would have to be read from its beginning. It ends with
	// errUncommitted otherwise.
	speculative bool
	otherDisk   bool // to another disk
}

var errUncommitted = errors.New("mutations that have been merged are not committed")

func (r *Replica) rewrite(ctx context.Context, how rewriteOptions) error {
	st, err := r.pin()
	if err != nil {
		return err
	}
	defer r.unpin()
	if !st.compactMu.TryLock() {
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %v is being compacted", r.id)
	}
	defer st.compactMu.Unlock()
	if err := r.onDisk().failed(); err != nil {
		return err
	}
	src, err := st.newSource(0, true, how.speculative)
	if err != nil {
		return err
	}
	defer src.close()
	src.fetch = how.fetch
	d, err := r.placeForRewrite(src.bytes(), how.otherDisk)
	if err != nil {
		return err
	}
	head := fileHeader{cluster: r.s.cluster, chunk: r.id, created: src.log.head.created, nonce: r.s.opts.Nonce()}
	b, err := newBuilder(d, chunkFile(r.id)+compactSuffix, head, how.otherDisk)
	if err != nil {
		return err
	}
	if err := st.compactInto(ctx, b, src); err != nil {
		if abandonErr := b.abandon(); abandonErr != nil {
			r.s.logger.Warn("removing an unfinished compaction", "chunk", r.id, "error", abandonErr)
		}
		st.markCorruptIf(src.log, err)
		return err
	}
	return nil
}

// placeForRewrite returns the disk for a log of so many bytes that takes the place of the
// replica's: the same, unless it is to be another one or has no room.
func (r *Replica) placeForRewrite(need int64, otherDisk bool) (*disk, error) {
	d, err := r.onDisk(), dfserr.Errorf(dfserr.ErrNoSpace, "chunk %v: no other disk has room for it", r.id)
	if !otherDisk {
		// A compaction gives space back, so it may use most of the reserve: on a disk that is full
		// up to that there is no other way to make room.
		var free int64
		if free, err = d.freeBeyond(d.reserved() / 8); err == nil && free < need {
			err = d.allocate(need)
		}
		if err == nil {
			return d, nil
		}
	}
	if other := r.emptierDisk(need); other != nil {
		return other, nil
	}
	return nil, dfserr.Errorf(errSpace(err), "compaction of chunk %v: %v", r.id, err)
}

// compactInto fills the builder's log and puts it in place.
func (st *openLog) compactInto(ctx context.Context, b *builder, src *source) error {
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		rec, payload, err := src.next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if err := b.add(&rec, payload); err != nil {
			return err
		}
	}
	for range catchUpRounds {
		st.mu.RLock()
		behind := st.x.lastSeq > b.x.lastSeq
		st.mu.RUnlock()
		if !behind {
			break
		}
		copied := b.x.end
		if err := st.catchUp(b, src); err != nil {
			return err
		}
		if b.x.end-copied < catchUpEnough {
			break
		}
	}
	if err := b.sync(); err != nil {
		return err
	}
	st.appendMu.Lock()
	defer st.appendMu.Unlock()
	if err := errors.Join(ctx.Err(), st.checkIntact()); err != nil {
		return err
	}
	st.mu.RLock()
	committed := st.x.committed
	st.mu.RUnlock()
	if committed < src.committed {
		return errUncommitted
	}
	durable := b.x.end
	if err := st.catchUp(b, src); err != nil {
		return err
	}
	if st.x.version > b.x.version {
		if err := b.add(&record{typ: recConfig, version: st.x.version, seq: b.x.lastSeq}, nil); err != nil {
			return err
		}
	}
	if b.x.end > durable {
		if err := b.sync(); err != nil {
			return err
		}
	}
	return st.installLocked(b)
}

// catchUp copies the mutations that came after those in b, unless the log is no longer the one that
// src reads.
func (st *openLog) catchUp(b *builder, src *source) error {
	tail, err := st.newSource(b.x.lastSeq, false, false)
	if err == nil {
		defer tail.close()
	}
	st.mu.RLock()
	changed, version := st.log != src.log || st.drops != src.drops, st.x.version
	st.mu.RUnlock()
	if changed {
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %v: log was changed during compaction", st.r.id)
	}
	if err != nil {
		return err
	}
	// Mutations of a version that the replica was told since the base was taken.
	if len(tail.tail) > 0 && tail.tail[len(tail.tail)-1].version > b.x.version {
		if err := b.add(&record{typ: recConfig, version: version, seq: b.x.lastSeq}, nil); err != nil {
			return err
		}
	}
	if err := b.addAll(tail); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}
