package snapshots

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/state/retained"
	dfsv1 "dfs/proto/dfs/v1"
)

// The limits on measuring. A chunkserver may scan a whole log for each query.
const (
	measureValues   = 1 << 14         // old values in a page
	measureTime     = 2 * time.Second // after which a page starts no more queries
	measureParallel = 16              // queries of all callers together
)

// MeasureSnapshots returns a page of what a directory's own snapshots really hold.
func (s *Service) MeasureSnapshots(ctx context.Context, r *dfsv1.MeasureSnapshotsRequest) (*dfsv1.MeasureSnapshotsReply, error) {
	list, next, err := s.toMeasure(ctx, r)
	if err != nil {
		return nil, err
	}
	answers := make([]*dfsv1.MeasureReplicaReply, len(list))
	var wg sync.WaitGroup
	defer wg.Wait()
	began := time.Now()
	for i := range list {
		if i > 0 && time.Since(began) > measureTime && !bytes.Equal(list[i].Key, list[i-1].Key) {
			list, next = list[:i], list[i-1].Key
			break
		}
		kept := &list[i]
		if kept.Chunk == 0 {
			continue
		}
		select {
		case s.measuring <- struct{}{}:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		wg.Go(func() {
			defer func() { <-s.measuring }()
			answers[i] = s.replicas.Calls.Measure(ctx, kept.Chunk, &kept.Record)
		})
	}
	wg.Wait()
	reply := &dfsv1.MeasureSnapshotsReply{Together: &dfsv1.MeasuredBytes{}, Next: next}
	for i := range list {
		addMeasured(reply, &list[i], answers[i])
	}
	return reply, ctx.Err()
}

// toMeasure authorizes a request, and returns the data of its page.
func (s *Service) toMeasure(ctx context.Context, r *dfsv1.MeasureSnapshotsRequest) (list []retained.Data, next []byte, err error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, nil, err
	}
	defer v.Close()
	dir, n, err := searchableDir(ctx, v, r.GetCaller(), r.GetRef())
	if err != nil {
		return nil, nil, err
	}
	if !pki.IsAdmin(ctx, r.GetCaller()) && !owns(r.GetCaller(), &n) {
		return nil, nil, dfserr.Errorf(dfserr.ErrNotPermitted, "only the directory's owner or an administrator can measure its snapshots")
	}
	return retained.By(v.Records(), dir, r.GetAfter(), measureValues)
}

// addMeasured adds inline data or one chunk to a reply. answer is nil if no replica has measured
// it.
func addMeasured(reply *dfsv1.MeasureSnapshotsReply, kept *retained.Data, answer *dfsv1.MeasureReplicaReply) {
	needed := slices.DeleteFunc(slices.Clone(kept.Values), func(v retained.Value) bool { return v.Released })
	if len(needed) == 0 {
		return
	}
	// While a released pin remains, it seems to share bytes that another pin really keeps alone.
	measured := answer != nil && len(needed) == len(kept.Values)
	isBound := kept.Chunk != 0 && !measured
	if isBound {
		reply.UnmeasuredChunks++
	}
	last := int64(0) // a log keeps its last state until the chunk is deleted
	if kept.Record.Inode == 0 {
		last = answer.GetPresentBytes()
	}
	byPin := map[dfs.Index]int64{}
	for _, p := range answer.GetPins() {
		byPin[dfs.Index(p.GetPin())] = p.GetAloneBytes()
	}
	together := int64(0)
	for _, v := range needed {
		together += v.Bytes
		if v.Only == 0 {
			continue
		}
		alone := v.Bytes
		if measured { // a replica lacks the pin of a removal, which keeps only the last state
			alone = byPin[v.Pin]
		}
		if measured && len(kept.Record.Pins) == 1 {
			alone += last
		}
		addBytes(freedBy(reply, v.Only), alone, isBound)
	}
	switch all := answer.GetTotalBytes() + last; {
	case !measured:
		addBytes(reply.GetTogether(), together, isBound)
	case len(needed) < len(kept.Record.Pins): // the replica has counted other directories' pins too
		addBytes(reply.GetTogether(), min(all, together), all > 0)
	default:
		addBytes(reply.GetTogether(), all, false)
	}
}

// freedBy returns a snapshot's figure in a reply, and adds it if necessary.
func freedBy(reply *dfsv1.MeasureSnapshotsReply, snapshot dfs.Index) *dfsv1.MeasuredBytes {
	at, found := slices.BinarySearchFunc(reply.GetAlone(), uint64(snapshot),
		func(one *dfsv1.MeasureSnapshotsReply_One, id uint64) int { return cmp.Compare(one.GetId(), id) })
	if !found {
		reply.Alone = slices.Insert(reply.GetAlone(), at, &dfsv1.MeasureSnapshotsReply_One{Id: uint64(snapshot), Frees: &dfsv1.MeasuredBytes{}})
	}
	return reply.GetAlone()[at].GetFrees()
}

func addBytes(to *dfsv1.MeasuredBytes, n int64, isBound bool) {
	to.Bytes, to.IsBound = to.GetBytes()+n, to.GetIsBound() || isBound
}
