package meta

import (
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/async"
	"dfs/master/fsm"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Summary returns the totals of a tree from its directory's sums (docs/design/quotas.md). It adds
// what has been written to the open files in it, as far as their primaries answer in time.
func (s *Service) Summary(ctx context.Context, r *dfsv1.SummaryRequest) (*dfsv1.SummaryReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	dir, reply, err := v.Summary(fsm.CallerOf(r.GetCaller()), fsm.RefOf(r.GetRef()))
	if !reply.GetExact() || err != nil {
		v.Close()
		return reply, err
	}
	open, err := v.OpenTailsBelow(dir, s.maybeWritten())
	if v.Close(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, ExactLengthTimeout)
	defer cancel()
	files := slices.Sorted(maps.Keys(open))
	more := make([]int64, len(files))
	var g errgroup.Group
	g.SetLimit(tailParallel)
	for i, id := range files {
		g.Go(func() error {
			if a, err := s.attr(ctx, id, open[id]); err == nil { // otherwise the recorded length stands
				more[i] = a.GetLength() - open[id].Length
			}
			return nil
		})
	}
	err = g.Wait()
	for i, id := range files {
		reply.Length += more[i]
		reply.Space += more[i] * schema.Copies(open[id])
	}
	return reply, err
}

// countNames completes the directories' sums after an upgrade or a restore. Its position is in the
// metadata, so the next leader continues the work.
func (s *Service) countNames(ctx context.Context) {
	v, err := s.View()
	if err != nil {
		return
	}
	counted, err := v.Counted()
	v.Close()
	if counted || err != nil {
		return
	}
	began := time.Now()
	s.Log.Info("counting the files in each directory; quotas are not enforced until the count is complete")
	err = async.Backfill(ctx, func() (bool, error) {
		res, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_CountNames{CountNames: &dfsv1.CountNamesCommand{}}})
		if err != nil {
			s.Log.Debug("cannot count the next files", "error", err)
		}
		return res.GetMore(), err
	})
	if err == nil {
		s.Log.Info("the count of the files in each directory is complete", "took", time.Since(began).Round(time.Millisecond))
	}
}
