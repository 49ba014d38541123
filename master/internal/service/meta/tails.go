package meta

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Open tails: while a file is being written the master's length is a lower bound, and the primary
// of the last chunk knows the exact one.

const (
	// tailParallel bounds the concurrent length queries of one directory listing.
	tailParallel = 32

	FinalizeEvery    = time.Second // how often open tails are checked
	finalizeRetry    = 10 * time.Second
	maxOpenTails     = 100_000
	FinalizeParallel = 8 // files or chunks that are fenced concurrently
	// FinalizeTimeout bounds one attempt, during which no client gets write locations for the file.
	// It is longer than the timeout of package replicas for fencing a chunk.
	FinalizeTimeout = 20 * time.Second
)

// openTails remembers the files whose tails were seen open, so that they are finalized once their
// writers are gone. A file that is dropped, at the limit or by a restart, is added again when a
// client next asks for its length.
type openTails struct {
	mu    sync.Mutex
	files map[dfs.InodeID]time.Time // guarded by mu; earliest next attempt; zero during an attempt
}

func (u *openTails) add(ids ...dfs.InodeID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.files == nil {
		u.files = map[dfs.InodeID]time.Time{}
	}
	for _, id := range ids {
		if _, ok := u.files[id]; !ok && len(u.files) < maxOpenTails {
			u.files[id] = time.Now()
		}
	}
}

// due returns the files to be tried now. For each the caller calls forget or later.
func (u *openTails) due() []dfs.InodeID {
	u.mu.Lock()
	defer u.mu.Unlock()
	now := time.Now()
	var ids []dfs.InodeID
	for id, at := range u.files {
		if !at.IsZero() && !now.Before(at) {
			ids = append(ids, id)
			u.files[id] = time.Time{}
		}
	}
	return ids
}

func (u *openTails) all() []dfs.InodeID {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Collect(maps.Keys(u.files))
}

func (u *openTails) forget(id dfs.InodeID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.files, id)
}

func (u *openTails) later(id dfs.InodeID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.files[id] = time.Now().Add(finalizeRetry)
}

// exactLength returns the length of the file whose inode was read as n, and asks chunkservers if
// the tail is open. The result is exact at some instant after n was read. If a truncation or
// write-back changed the file meanwhile, ErrStaleVersion tells the caller to read the inode again.
// The client retries other errors. With hold, the primary of the last chunk accepts no append after
// that instant until it has asked where the file ends (AcquireLease).
func (s *Service) exactLength(ctx context.Context, id dfs.InodeID, n *namespace.Inode, hold bool) (int64, error) {
	if err := s.awaitRecovery(ctx, id, n); err != nil {
		return 0, err
	}
	if !hold {
		if waited, err := s.awaitWriteRecall(ctx, id, n); err != nil {
			return 0, err
		} else if waited {
			return 0, dfserr.Errorf(dfserr.ErrStaleVersion, "inode %d: a write delegation has ended since it was read", id)
		}
	} else if s.beginWriteRecall(ctx, id, n) != nil {
		// The writes in flight may need a new chunk, and the caller keeps the file's end from
		// moving, so waiting for them could deadlock.
		return 0, dfserr.Errorf(dfserr.ErrBusy, "inode %d has a write delegation again", id)
	}
	if !n.TailOpen || n.Chunks == 0 {
		return n.Length, nil
	}
	s.openTails.add(id)
	if !hold && n.Chunks*n.ChunkSize() <= n.Length {
		return n.Length, nil
	}
	last, ok, err := s.fileChunk(id, n.Chunks-1)
	if err != nil {
		return 0, err
	}
	if !ok {
		return 0, dfserr.Errorf(dfserr.ErrStaleVersion, "inode %d: its last chunk no longer exists", id)
	}
	length, err := s.lengthUpTo(ctx, n, n.Chunks-1, last, hold)
	if err != nil || length > 0 {
		return length, err
	}
	// The last chunk is empty: the client that created it has not written to it yet, or has died.
	// The last written byte may be in a much earlier chunk.
	before, err := s.chunksBetween(id, n.Length/n.ChunkSize(), n.Chunks-1)
	if err != nil {
		return 0, err
	}
	for _, c := range slices.Backward(before) {
		if length, err = s.lengthUpTo(ctx, n, c.index, c.id, false); err != nil || length > 0 {
			return length, err
		}
	}
	return n.Length, nil
}

// lengthUpTo returns the length of a file that has no data after the given chunk, or 0 if that
// chunk is empty too.
func (s *Service) lengthUpTo(ctx context.Context, n *namespace.Inode, index int64, chunk dfs.ChunkID, hold bool) (int64, error) {
	length, err := s.replicas.Configs.Length(ctx, chunk, hold)
	switch {
	case isGone(err):
		return 0, dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %s, at index %d of the file, no longer exists", chunk, index)
	case err != nil || length == 0:
		return 0, err
	}
	return max(n.Length, index*n.ChunkSize()+length), nil
}

// fileChunk is a chunk and its index in the file.
type fileChunk struct {
	index int64
	id    dfs.ChunkID
}

// chunksBetween returns a file's current chunks with indexes in [first, end).
func (s *Service) chunksBetween(id dfs.InodeID, first, end int64) ([]fileChunk, error) {
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	var list []fileChunk
	err = v.FileChunks(id, first, func(index int64, chunk dfs.ChunkID) bool {
		if index >= end {
			return false
		}
		list = append(list, fileChunk{index, chunk})
		return true
	})
	return list, err
}

// firstChunk returns the lowest index at which a file currently has a chunk.
func (s *Service) firstChunk(id dfs.InodeID) (first int64, ok bool, err error) {
	v, err := s.View()
	if err != nil {
		return 0, false, err
	}
	defer v.Close()
	err = v.FileChunks(id, 0, func(index int64, _ dfs.ChunkID) bool {
		first, ok = index, true
		return false
	})
	return first, ok, err
}

// fileChunk returns the current chunk at an index of a file.
func (s *Service) fileChunk(id dfs.InodeID, index int64) (dfs.ChunkID, bool, error) {
	v, err := s.View()
	if err != nil {
		return 0, false, err
	}
	defer v.Close()
	return v.FileChunk(id, index)
}

// attr converts an inode to attributes with an exact length. If the file was truncated while its
// primary was asked, attr reads the inode again, so the result may reflect a later index than n.
func (s *Service) attr(ctx context.Context, id dfs.InodeID, n *namespace.Inode) (*dfsv1.Attr, error) {
	term.DepsOf(ctx).AddInode(id)
	for range 16 {
		length, err := s.exactLength(ctx, id, n, false)
		if errors.Is(err, chunkconfigs.ErrLost) && n.Length > (n.Chunks-1)*n.ChunkSize() {
			length, err = n.Length, nil // the rest stays readable, and a reader gets an error before the end
		}
		if err == nil {
			a := fsm.AttrOf(id, n)
			// AttrOf omits the flag, because stored results must be equal on masters of all
			// releases.
			a.Length, a.WritesWatched = length, n.WritesWatched
			s.anticipateDate(id, a)
			return a, nil
		}
		if !errors.Is(err, dfserr.ErrStaleVersion) {
			return nil, err
		}
		again, err := s.Inode(id)
		if err != nil {
			return nil, err
		}
		n = &again
	}
	return nil, dfserr.Errorf(dfserr.ErrBusy, "inode %d keeps changing", id)
}

// completeAttr makes the length in attributes exact; see attr. ErrStaleInode: the file has been
// removed since they were read.
func (s *Service) completeAttr(ctx context.Context, a *dfsv1.Attr) (*dfsv1.Attr, error) {
	if a == nil || !s.mayBeInexact(a) {
		return a, nil
	}
	id := dfs.InodeID(a.GetInode())
	n, err := s.Inode(id)
	if err != nil {
		return nil, err
	}
	return s.attr(ctx, id, &n)
}

// completeResult is completeAttr for the result of a command. If the file has been removed since,
// it returns the attributes unchanged.
func (s *Service) completeResult(ctx context.Context, a *dfsv1.Attr) (*dfsv1.Attr, error) {
	exact, err := s.completeAttr(ctx, a)
	if errors.Is(err, dfserr.ErrStaleInode) {
		return a, nil
	}
	return exact, err
}

// finalizeLoop finalizes the tails of files that no session has open for writing.
func (s *Service) finalizeLoop(ctx context.Context) {
	tick := time.NewTicker(FinalizeEvery)
	defer tick.Stop()
	var g errgroup.Group
	defer func() { _ = g.Wait() }() // its functions return no errors
	g.SetLimit(FinalizeParallel)
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if !s.sessions.AllAnnounced() || s.replicas.Fleet.SafeMode().On {
			continue
		}
		for _, id := range s.openTails.due() {
			if s.sessions.Writers(id) > 0 {
				s.openTails.forget(id) // it is added again when its last writer closes
				continue
			}
			g.Go(func() error {
				if err := s.finalizeTail(ctx, id); err != nil {
					s.Log.Debug("cannot finalize open tail yet", "inode", uint64(id), "error", err)
					s.openTails.later(id)
				} else {
					s.openTails.forget(id)
				}
				return nil
			})
		}
	}
}

// finalizeTail records the length of a file whose writers have gone. They may have vanished without
// closing and still be writing, so it fences the file first. A write that is acknowledged after
// that has asked the master for locations, which opens the tail again.
func (s *Service) finalizeTail(ctx context.Context, id dfs.InodeID) error {
	limited, cancel := context.WithTimeout(ctx, FinalizeTimeout)
	defer cancel()
	n, err := s.Inode(id)
	if err == nil {
		err = s.fenceable(id, &n)
	}
	if err == nil || errors.Is(err, dfserr.ErrStaleInode) {
		// Write-back may be in flight to any chunk, and the holder needs replies to finish it, so
		// recall before blocking them. Recall even if the file is gone, because the delegation does
		// not end by itself.
		err = s.recallWrite(limited, id, &n)
	}
	if err != nil {
		return err
	}
	// Wait for a truncation in progress. It commits the length before it truncates the chunk, and
	// until then the chunk still has the old bytes.
	moved, err := s.LockEnd(limited, id)
	if err != nil {
		return err
	}
	defer moved()
	done, ok := s.sessions.BeginFinalize(id)
	if !ok {
		if s.sessions.Writers(id) > 0 {
			return nil
		}
		return dfserr.Errorf(dfserr.ErrBusy, "inode %d: a client is being given a chunk to write to", id)
	}
	defer done()
	n, err = s.Inode(id)
	if err != nil && !errors.Is(err, dfserr.ErrStaleInode) {
		return err
	}
	if err != nil || !n.TailOpen || n.Chunks == 0 {
		s.sessions.ForgetSole(id)
		s.fates.forget(id)
		return nil
	}
	// A fence is a commit, which each attempt would repeat while the length is unknown.
	if _, err := s.exactLength(limited, id, &n, false); err != nil && !errors.Is(err, dfserr.ErrStaleVersion) {
		return err
	}
	end, err := s.fenceFile(limited, id)
	if err != nil {
		return err
	}
	// Read again, because the file may have been truncated during the fence. A later truncation
	// changes the last chunk's version, which then no longer matches the command.
	if n, err = s.Inode(id); err != nil {
		return err
	}
	// If the last chunk is empty, the last written byte may be in an earlier, idle chunk.
	length, err := s.exactLength(limited, id, &n, false)
	if err != nil && !errors.Is(err, dfserr.ErrStaleVersion) {
		return err
	}
	end.Length, end.Abandoned = max(end.GetLength(), length), s.abandoned(id)
	// No timeout here: until the outcome is known, no client may get write locations.
	res, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_SettleTail{SettleTail: end}})
	if err == nil {
		s.sessions.ForgetSole(id)
	}
	if err == nil && !res.GetAttr().GetTailOpen() {
		s.fates.forget(id)
	}
	return err
}

// fenceable returns an error if a file with an open tail cannot be fenced now, because a chunk in
// use has no replica on a live server.
func (s *Service) fenceable(id dfs.InodeID, n *namespace.Inode) error {
	if !n.TailOpen {
		return nil
	}
	list, _, err := s.chunksInUse(id, n)
	if err != nil {
		return err
	}
	for _, c := range list {
		if !s.replicas.Configs.Reachable(c) {
			return dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s of inode %d", c, id)
		}
	}
	return nil
}

// chunksInUse returns the chunks of a file whose primaries may accept writes without asking the
// master. It also returns the last chunk, or 0 if there is none.
func (s *Service) chunksInUse(id dfs.InodeID, n *namespace.Inode) (list []dfs.ChunkID, last dfs.ChunkID, err error) {
	list = s.replicas.Configs.Unsynced(id)
	last, ok, err := s.fileChunk(id, n.Chunks-1)
	if err == nil && ok && !slices.Contains(list, last) {
		list = append(list, last)
	}
	return list, last, err
}

// fenceFile ensures that no write takes effect that was sent under the current versions of a file's
// chunks. The last chunk and the chunks in use get new versions, which are activated now. The
// others get theirs with their next leases (AcquireLease). The result names the last chunk, if it
// still exists, and has a lower bound for the file's length.
func (s *Service) fenceFile(ctx context.Context, id dfs.InodeID) (*dfsv1.SettleTailCommand, error) {
	end := &dfsv1.SettleTailCommand{Inode: uint64(id)}
	n, err := s.Inode(id)
	if errors.Is(err, dfserr.ErrStaleInode) || err == nil && n.Chunks == 0 {
		return end, nil
	}
	if err == nil && n.Chunks > 1 {
		_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_FenceFile{FenceFile: &dfsv1.FenceFileCommand{Inode: uint64(id)}}})
	}
	if err == nil {
		err = s.replicas.Fleet.AwaitFormerLeases(ctx) // until then primaries may use the previous leader's leases
	}
	if err != nil {
		return nil, err
	}
	list, last, err := s.chunksInUse(id, &n)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex // guards end
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(FinalizeParallel)
	for _, c := range list {
		g.Go(func() error {
			r, length, err := s.replicas.Configs.Fence(ctx, c)
			if isGone(err) {
				return nil
			}
			if err != nil && !s.replicas.Calls.LostByAll(ctx, c, &r, err) {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			if c == last {
				end.Chunk, end.Version = uint64(c), uint64(r.Version)
			}
			if length > 0 {
				end.Length = max(end.GetLength(), r.Index<<r.ChunkSizeLog2+length)
			}
			return nil
		})
	}
	return end, g.Wait()
}

// isGone reports whether an error about a chunk says that it does not exist any more.
func isGone(err error) bool { return errors.Is(err, dfserr.ErrNotExist) }
