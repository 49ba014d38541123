package store

import (
	"context"
	"errors"
	"io"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A compaction copies concurrent appends up to catchUpRounds times, or until a round copies less
// than catchUpEnough, before it blocks writers.
const (
	catchUpRounds = 4
	catchUpEnough = 1 * dfs.MiB
)

// Compact rewrites the log without the overwritten bytes that no pin needs, and merges the
// committed mutations into a base. Reads and writes continue, except that writes wait while the
// last bytes are copied and synced. The replica is durable afterwards. Compact returns ErrBusy if
// another compaction of the replica is running or its log was replaced meanwhile, ErrNoSpace if
// both logs do not fit, and ErrCorrupt if the log is corrupt.
func (r *Replica) Compact(ctx context.Context) error { return r.rewrite(ctx, rewriteOptions{}) }

// Fetch returns n bytes at off, all within one block, as another replica has them as of an index.
// They must reflect all committed mutations below that index. Further mutations below it do no
// harm: this log has them too, or will get them, and no snapshot lies between. The error
// ErrStateLost means that no other replica has the bytes intact.
type Fetch func(asOf dfs.Index, off, n int64) ([]byte, error)

// Repair is like Compact, but replaces corrupt blocks with the bytes that fetch reads from another
// replica. It gives up the bytes that no replica has if only snapshots need them. Errors are those
// of Compact and fetch, and IrreparableError. Repair also returns ErrCorrupt if the damage is
// outside the chunk's committed bytes, or if a log with a pinned state needs RepairHeaders first.
func (r *Replica) Repair(ctx context.Context, fetch Fetch) error {
	return r.rewrite(ctx, rewriteOptions{fetch: fetch})
}

// rewriteOptions control how rewrite builds a new log.
type rewriteOptions struct {
	fetch Fetch // set by Repair
	// speculative also merges mutations that are not known to be committed yet; leaving them out
	// would mean reading the log from its start. The rewrite fails with errUncommitted unless they
	// have committed by its end.
	speculative bool
	otherDisk   bool // move the log to another disk
	sharedSync  bool // other logs are being rewritten too
}

var errUncommitted = errors.New("merged mutations are not committed")

func (r *Replica) rewrite(ctx context.Context, how rewriteOptions) error {
	o, err := r.acquire()
	if err != nil {
		return err
	}
	defer r.release()
	if !o.compactMu.TryLock() {
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %v is being compacted", r.id)
	}
	defer o.compactMu.Unlock()
	if err := r.onDisk().failed(); err != nil {
		return err
	}
	src, err := o.newSource(0, true, how.speculative)
	if err != nil {
		return err
	}
	defer src.close()
	src.fetch, src.rewriting = how.fetch, true
	d, loan, err := r.placeForRewrite(src.bytes(), how.otherDisk)
	if err != nil {
		return err
	}
	defer loan.repay()
	head := fileHeader{cluster: r.s.cluster, chunk: r.id, created: src.log.head.created, nonce: r.s.opts.Nonce()}
	b, err := newBuilder(d, chunkFile(r.id)+compactSuffix, head, loan)
	if err != nil {
		return err
	}
	b.sharedSync = how.sharedSync
	if err := o.compactInto(ctx, b, src); err != nil {
		if abandonErr := b.abandon(); abandonErr != nil {
			r.s.logger.Warn("cannot remove unfinished compaction", "chunk", r.id, "error", abandonErr)
		}
		o.markCorruptIf(src.log, err)
		return err
	}
	if src.lost && r.CheckAsOf(0) != nil && how.fetch != nil { // the check marks the new log as corrupt
		return IrreparableError{HasAllIntact: true}
	}
	if how.fetch != nil && src.lostBytes > 0 {
		r.s.logger.Error("snapshots have lost bytes that were corrupt on every replica; 'dfs fsck -includeSnapshots' names the files",
			"chunk", r.id, "bytes", src.lostBytes)
	}
	return nil
}

// placeForRewrite returns the disk for a replacement log of need bytes. That is the replica's own
// disk, unless otherDisk is set or the disk lacks space. There the log gets a loan from the reserve
// if possible, because a disk that is full up to the reserve has no other way to reclaim space.
func (r *Replica) placeForRewrite(need int64, otherDisk bool) (*disk, *loan, error) {
	d, err := r.onDisk(), dfserr.Errorf(dfserr.ErrNoSpace, "chunk %v: no other disk has enough free space", r.id)
	if !otherDisk {
		var l *loan
		if l, err = d.lend(need); errors.Is(err, dfserr.ErrNoSpace) {
			err = d.allocate(need) // this removes garbage
		}
		if err == nil {
			return d, l, nil
		}
	}
	if other := r.emptierDisk(need); other != nil {
		return other, nil, nil
	}
	return nil, nil, &placementError{need, dfserr.Errorf(errSpace(err), "compaction of chunk %v: %v", r.id, err)}
}

// placementError says that no disk can take a replacement log of need bytes.
type placementError struct {
	need int64
	err  error
}

func (e *placementError) Error() string { return e.err.Error() }
func (e *placementError) Unwrap() error { return e.err }

// compactInto fills the builder's log and installs it.
func (o *openLog) compactInto(ctx context.Context, b *builder, src *source) error {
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
		b.d.compactedAt.Store(b.d.budget.now())
	}
	if src.newlyLost || src.lost && src.fetch != nil && !src.fetched {
		return IrreparableError{HasAllIntact: !src.fetched}
	}
	for range catchUpRounds {
		o.mu.RLock()
		behind := o.x.lastSeq > b.x.lastSeq
		o.mu.RUnlock()
		if !behind {
			break
		}
		copied := b.x.end
		if err := o.catchUp(b, src); err != nil {
			return err
		}
		if b.x.end-copied < catchUpEnough {
			break
		}
	}
	if err := b.sync(); err != nil {
		return err
	}
	o.appendMu.Lock()
	defer o.appendMu.Unlock()
	if err := errors.Join(ctx.Err(), o.checkIntact()); err != nil {
		return err
	}
	o.mu.RLock()
	committed := o.x.committed
	o.mu.RUnlock()
	if committed < src.committed {
		return errUncommitted
	}
	durable := b.x.end
	if err := o.catchUp(b, src); err != nil {
		return err
	}
	if err := b.configure(o.x.version, o.x.pins); err != nil {
		return err
	}
	if b.x.end > durable {
		if err := b.sync(); err != nil {
			return err
		}
	}
	return o.installLocked(b)
}

// catchUp copies the mutations that b lacks. It returns ErrBusy if the log was replaced or rolled
// back since src was created.
func (o *openLog) catchUp(b *builder, src *source) error {
	tail, err := o.newSource(b.x.lastSeq, false, false)
	if err == nil {
		defer tail.close()
	}
	o.mu.RLock()
	changed, version, pins := o.log != src.log || o.drops != src.drops, o.x.version, o.x.pins
	o.mu.RUnlock()
	if changed {
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %v: log was changed during compaction", o.r.id)
	}
	if err != nil {
		return err
	}
	// The replica's version has risen since the base was taken, and the tail has mutations of it.
	if len(tail.tail) > 0 && tail.tail[len(tail.tail)-1].version > b.x.version {
		if err := b.configure(version, pins); err != nil {
			return err
		}
	}
	if err := b.addAll(tail); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}
