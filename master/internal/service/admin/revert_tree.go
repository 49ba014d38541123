package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicas"
	dfsv1 "dfs/proto/dfs/v1"
)

// The revert of a directory walks it as fsck does, which needs only the leader's own knowledge. It
// asks chunkservers only about the chunks that the walk finds suspect.

const (
	// revertPage is the most names that one call checks, and revertPageBytes the approximate size
	// of its reply. revertChunkBytes is a generous size of one outcome without its path.
	revertPage       = 1 << 13
	revertPageBytes  = 1 << 20
	revertChunkBytes = 512
	// revertParallel is how many files are in progress at a time. Their commands share commits.
	revertParallel = 64
)

// revertTree reverts the suspect chunks in one page of a tree.
func (a *Service) revertTree(ctx context.Context, r *dfsv1.RevertRequest) (*dfsv1.RevertReply, error) {
	at, err := parseCursor(r.GetCursor())
	if err != nil {
		return nil, err
	}
	if at.GetSnapshot() != 0 || at.GetRemoved() != 0 {
		return nil, errOtherCursor()
	}
	if a.cfg.Replicas.Fleet.SafeMode().On { // every chunk would be suspect
		return &dfsv1.RevertReply{Refusal: replicas.JustStarted}, nil
	}
	page, err := a.checkPage(ctx, &dfsv1.FsckRequest{Caller: r.GetCaller(), Ref: r.GetRef(), PageSize: revertPage}, at)
	if err != nil {
		return nil, err
	}
	files := page.suspects()
	if err := a.revertFiles(ctx, files, r.GetPlan()); err != nil {
		return nil, err
	}
	reply, next, stopped := &dfsv1.RevertReply{}, page.next, false
	for _, c := range slices.Concat(files...) {
		if !c.done && !stopped {
			next, stopped = &dfsv1.FsckCursor{Start: uint64(page.start), Path: c.file.Path(), Inode: uint64(c.file.Inode), Index: c.index}, true
		}
		// After the cursor, the next call finds every chunk again that has not changed.
		if changed := c.outcome.GetTaken() != nil && !r.GetPlan(); changed || c.outcome != nil && !stopped {
			c.outcome.Path = c.file.Path()
			reply.Chunks = append(reply.Chunks, c.outcome)
		}
	}
	reply.Cursor, err = proto.Marshal(next)
	return reply, err
}

// A suspect is a chunk that has no good replica, or whose logs may be short without the leader
// having noticed.
type suspect struct {
	*checkedChunk
	done    bool
	outcome *dfsv1.RevertReply_Chunk // nil if it needs no revert
}

// suspects returns those of the page, by file. It takes only the first name of a file.
func (p *fsckPage) suspects() (files [][]suspect) {
	seen := map[dfs.ChunkID]bool{}
	for i := range p.chunks {
		c := &p.chunks[i]
		if seen[c.id] || c.live > 0 && !c.mayBeShort && p.replicas.Unsynced.MarkOf(c.file.Inode).Chunk(c.id) == nil {
			continue
		}
		if len(files) == 0 || files[len(files)-1][0].file != c.file {
			files = append(files, nil)
		}
		seen[c.id], files[len(files)-1] = true, append(files[len(files)-1], suspect{checkedChunk: c})
	}
	return files
}

// revertFiles reverts as many suspects as fit into one call. It keeps the order within a file,
// because a loss can cut off the later chunks.
func (a *Service) revertFiles(ctx context.Context, files [][]suspect, plan bool) error {
	var g errgroup.Group
	g.SetLimit(revertParallel)
	began, bytesLeft := time.Now(), revertPageBytes
	for i := 0; i < len(files) && bytesLeft > 0; i++ {
		size := revertChunkBytes + len(files[i][0].file.Path())
		list := files[i][:min(len(files[i]), 1+bytesLeft/size)]
		bytesLeft -= len(list) * size
		g.Go(func() (err error) {
			for ; len(list) > 0 && err == nil && time.Since(began) < revertFor; list = list[1:] {
				list[0].outcome, err = a.revertSuspect(ctx, list[0].checkedChunk, plan)
				list[0].done = true
			}
			return err
		})
	}
	return g.Wait()
}

// revertSuspect turns the failure of one chunk into a refusal, so that the others continue.
func (a *Service) revertSuspect(ctx context.Context, c *checkedChunk, plan bool) (*dfsv1.RevertReply_Chunk, error) {
	outcome, err := a.revertChunk(ctx, c.id, c.index, replicas.RevertOptions{Plan: plan})
	if err == nil || ctx.Err() != nil || errors.Is(err, dfserr.ErrNotLeader) {
		return outcome, err
	}
	return &dfsv1.RevertReply_Chunk{Index: c.index, Chunk: uint64(c.id), Refusal: dfserr.Words(err) + ". Try again"}, nil
}
