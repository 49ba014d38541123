package snapshots

import (
	"context"
	"errors"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/service/snapdir"
	"dfs/master/internal/state/snapdiff"
	dfsv1 "dfs/proto/dfs/v1"
)

// The size of a diff is known only afterwards, because the lists of snapshots do not name what was
// created. Each diff therefore starts as a small one. One that outgrows smallDiffBytes drops its
// work and its view, waits until no other large diff is being computed or sent, and starts again.

const (
	smallDiffBytes = dfs.MiB // about 10,000 changes
	// diffStall is how long a client may take to accept one part. Other large diffs may be waiting.
	diffStall = time.Minute
	// minDiffRate is the fewest bytes per second for which a client may ask, for the same reason.
	minDiffRate = 32 * dfs.KiB
)

// Diff holds the differences between two snapshots until they are sent.
type Diff struct {
	s        *Service
	from, to dfs.Index
	changes  iter.Seq[*dfsv1.SnapshotChange]
	rate     int64 // in bytes per second; 0 means no limit
}

// DiffCall is one client's call for a diff. It must be closed. It is not safe for concurrent use.
type DiffCall struct {
	slot chan struct{} // the semaphore for large diffs, while this call holds it
}

// Close lets the next large diff begin.
func (c *DiffCall) Close() {
	if c.slot != nil {
		<-c.slot
		c.slot = nil
	}
}

// Compute returns all differences between two snapshots. The caller may repeat it.
func (c *DiffCall) Compute(ctx context.Context, s *Service, r *dfsv1.DiffSnapshotsRequest) (*Diff, error) {
	if c.slot == nil {
		if diff, err := s.diff(ctx, r, smallDiffBytes); !errors.Is(err, dfserr.ErrTooBig) {
			return diff, err
		}
		select {
		case s.largeDiffs <- struct{}{}:
			c.slot = s.largeDiffs
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return s.diff(ctx, r, 0)
}

func (s *Service) diff(ctx context.Context, r *dfsv1.DiffSnapshotsRequest, maxBytes int) (*Diff, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	dir, _, err := searchableDir(ctx, v, r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, err
	}
	var ids [2]dfs.Index
	for i, name := range [][]byte{r.GetFrom(), r.GetTo()} {
		if len(name) == 0 {
			continue
		}
		if err := dfs.CheckName(name); err != nil {
			return nil, dfserr.Errorf(err, "no snapshot can have this name")
		}
		found, err := snapdir.Lookup(v, fsm.CallerOf(r.GetCaller()), dir, name)
		if err != nil {
			return nil, err
		}
		ids[i] = found.Index
	}
	changes, err := snapdiff.Diff(ctx, v.Records(), snapdiff.Query{
		Caller: fsm.CallerOf(r.GetCaller()), Dir: dir, From: ids[0], To: ids[1], MaxBytes: maxBytes, Links: r.GetLinks(),
	})
	d := &Diff{s: s, from: ids[0], to: ids[1], changes: changes}
	if rate := r.GetBytesPerSecond(); rate > 0 {
		d.rate = max(rate, minDiffRate)
	}
	return d, err
}

// Send sends the diff in parts. If it fails, the stream must end, which ends a blocked send.
func (d *Diff) Send(send func(*dfsv1.DiffSnapshotsReply) error) error {
	var part []*dfsv1.SnapshotChange
	size, partBytes := 0, int64(pageBytes)
	if d.rate > 0 {
		partBytes = min(partBytes, d.rate/8)
	}
	for c := range d.changes {
		if int64(size) >= partBytes {
			if err := d.sendPart(send, part); err != nil {
				return err
			}
			// A slow reader would not do: the sockets' buffers take seconds' worth of data at once.
			if d.rate > 0 && async.Sleep(d.s.Context(), time.Duration(size)*time.Second/time.Duration(d.rate)) != nil {
				return errDiffTermEnded()
			}
			part, size = nil, 0
		}
		part, size = append(part, c), size+proto.Size(c)+2 // with its tag and length
	}
	return d.sendPart(send, part)
}

func (d *Diff) sendPart(send func(*dfsv1.DiffSnapshotsReply) error, part []*dfsv1.SnapshotChange) error {
	sent := make(chan error, 1)
	d.s.Go(func(context.Context) {
		sent <- send(&dfsv1.DiffSnapshotsReply{Changes: part, From: uint64(d.from), To: uint64(d.to)})
	})
	stall := time.NewTimer(diffStall)
	defer stall.Stop()
	select {
	case err := <-sent:
		return err
	case <-stall.C:
		return dfserr.Errorf(dfserr.ErrUnavailable, "the client has accepted no part of the diff for %v", diffStall)
	case <-d.s.Context().Done():
		return errDiffTermEnded()
	}
}

func errDiffTermEnded() error {
	return dfserr.Errorf(dfserr.ErrUnavailable, "the master lost the leadership while it sent the diff")
}
