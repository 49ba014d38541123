package snapshots

import (
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/service/meta"
	"dfs/master/internal/service/snapdir"
	"dfs/master/internal/state/listing"
	dfsv1 "dfs/proto/dfs/v1"
)

// For a file whose tail was open when a snapshot was taken, the state has only a lower bound of the
// length. The leader asks a primary for the rest when a client needs it.

const (
	// maxLengths bounds the lengths that the leader remembers. On overflow it forgets all.
	maxLengths = 1 << 16
	// lengthParallel bounds the concurrent queries of one directory listing.
	lengthParallel = 32
)

// lengths remembers the exact lengths, which never change. The zero value is ready for use.
type lengths struct {
	mu sync.Mutex
	of map[snapdir.ID]int64 // guarded by mu
}

func (l *lengths) get(id snapdir.ID) (length int64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	length, ok = l.of[id]
	return length, ok
}

func (l *lengths) put(id snapdir.ID, length int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.of == nil || len(l.of) >= maxLengths {
		l.of = map[snapdir.ID]int64{}
	}
	l.of[id] = length
}

// complete makes the length in the attributes of an inode in a snapshot exact. Clients never see an
// open tail there.
func (s *Service) complete(ctx context.Context, a *dfsv1.Attr) error {
	if !a.GetTailOpen() {
		return nil
	}
	id := snapdir.ID{Inode: dfs.InodeID(a.GetInode()), Snapshot: dfs.Index(a.GetSnapshot())}
	length, ok := s.lengths.get(id)
	if !ok {
		var err error
		if length, err = s.askLength(ctx, id); err != nil {
			return err
		}
		s.lengths.put(id, length)
	}
	a.Length, a.TailOpen = length, false
	return nil
}

// completeOrBound is complete, but settles for a lower bound if the exact length is not available
// soon.
func (s *Service) completeOrBound(ctx context.Context, a *dfsv1.Attr) error {
	if !a.GetTailOpen() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, meta.ExactLengthTimeout)
	defer cancel()
	err := s.complete(ctx, a)
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, dfserr.ErrStateLost) || dfserr.ClassOf(err) == dfserr.Backoff {
		a.LengthIsBound, a.TailOpen, err = true, false, nil
	}
	return err
}

// completeEntries calls completeOrBound for the entries of a page, within one timeout.
func (s *Service) completeEntries(ctx context.Context, snapshot dfs.Index, page *listing.Page) error {
	if len(page.Open) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, meta.ExactLengthTimeout)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(lengthParallel)
	for _, e := range page.Open {
		e.Attr.Snapshot = uint64(snapshot)
		g.Go(func() error { return s.completeOrBound(ctx, e.Attr) })
	}
	err := g.Wait()
	for _, e := range page.Open {
		listing.SetEntry(page.Entries, e.At, e.Attr)
	}
	return err
}

// askLength finds the last chunk that had data in the snapshot, and asks where that ended.
func (s *Service) askLength(ctx context.Context, id snapdir.ID) (int64, error) {
	n, tail, err := s.tailOf(id)
	if err != nil {
		return 0, err
	}
	for _, c := range slices.Backward(tail) {
		if isLost(c) { // nobody knows where it ended, and a reader must get an error, not the end of the file
			return (c.GetIndex() + 1) * n.ChunkSize(), nil
		}
		length, err := s.replicas.Configs.LengthAsOf(ctx, dfs.ChunkID(c.GetChunk()), id.Snapshot)
		if err != nil || length > 0 {
			// While the leader asked, the snapshot may have been deleted and its state released, or
			// the chunk may have been given up.
			_, now, gone := s.tailOf(id)
			if gone != nil {
				return 0, gone
			}
			lost := func(k *dfsv1.ChunkConfig) bool { return k.GetChunk() == c.GetChunk() && isLost(k) }
			if slices.ContainsFunc(now, lost) {
				return s.askLength(ctx, id)
			}
			return max(n.Length, c.GetIndex()*n.ChunkSize()+length), err
		}
	}
	return n.Length, nil
}

// tailOf returns a file in a snapshot, and its chunks that reach beyond its recorded length.
func (s *Service) tailOf(id snapdir.ID) (n namespace.Inode, tail []*dfsv1.ChunkConfig, err error) {
	v, err := s.View()
	if err != nil {
		return n, nil, err
	}
	defer v.Close()
	past, err := v.AsOf(id.Snapshot)
	if err == nil {
		n, err = namespace.GetFile(past, id.Inode)
	}
	if err != nil {
		return n, nil, err
	}
	var indexes []int64
	err = past.FileChunks(id.Inode, n.Length/n.ChunkSize(), func(index int64, _ dfs.ChunkID) bool {
		indexes = append(indexes, index)
		return true
	})
	for i := 0; i < len(indexes) && err == nil; i++ {
		var one []*dfsv1.ChunkConfig
		one, err = past.FileConfigs(id.Inode, indexes[i], 1)
		tail = append(tail, one...)
	}
	return n, tail, err
}
