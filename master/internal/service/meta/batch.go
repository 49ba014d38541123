package meta

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Batch applies changes atomically (docs/design/metadata.md). Without changes it only checks the
// conditions, and writes nothing.
func (s *Service) Batch(ctx context.Context, r *dfsv1.BatchRequest) (*dfsv1.BatchReply, error) {
	return s.batch(ctx, r, nil)
}

// batch is Batch with an optional guard.
func (s *Service) batch(ctx context.Context, r *dfsv1.BatchRequest, expires *dfsv1.ExpiryGuard) (*dfsv1.BatchReply, error) {
	if err := checkBatch(r); err != nil {
		return nil, err
	}
	if len(r.GetChanges()) == 0 {
		v, err := s.Read(ctx, r.GetMinIndex())
		if err != nil {
			return nil, err
		}
		defer v.Close()
		return &dfsv1.BatchReply{Index: uint64(v.Index())}, v.Check(r)
	}
	for _, c := range r.GetChanges() {
		var err error
		if rename := c.GetRename(); rename != nil {
			err = s.prepareRename(ctx, r.GetHeader(), rename)
		} else if link := c.GetLink(); link != nil {
			err = s.prepareEntering(ctx, r.GetHeader(), link.GetTarget(), link.GetParent())
		}
		if err != nil {
			return nil, err
		}
	}
	sets := slices.ContainsFunc(r.GetChanges(), func(c *dfsv1.BatchChange) bool { return setsTime(c.GetSetAttr()) })
	cmd := &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Batch{Batch: r}, Expires: expires}
	if err := s.syncBatch(ctx, cmd); err != nil {
		return nil, err
	}
	res, err := s.watchingWrites(ctx, sets, s.proposeUnnaming, cmd)
	if err != nil {
		return nil, err
	}
	s.gc.Wake()
	return &dfsv1.BatchReply{Index: res.GetIndex()}, nil
}

// checkBatch bounds what goes into the log, and rejects changes that need more than one command.
func checkBatch(r *dfsv1.BatchRequest) error {
	h := r.GetHeader()
	if err := CheckHeader(h); err != nil {
		return err
	}
	h.Names, h.Covers = false, nil
	if n := max(len(r.GetChanges()), len(r.GetConditions())); n > dfs.BatchMax {
		return dfserr.Errorf(dfserr.ErrTooBig, "a batch of %d changes or conditions, the limit is %d", n, dfs.BatchMax)
	}
	if n := proto.Size(r); n > dfs.BatchBytes {
		return dfserr.Errorf(dfserr.ErrTooBig, "a batch of %d bytes, the limit is %d", n, dfs.BatchBytes)
	}
	for _, c := range r.GetChanges() {
		create, set := c.GetCreate(), c.GetSetAttr()
		if create.GetOpen() || create.GetWantChunk() || create.GetUnnamed() ||
			create.GetMakeParents() || set != nil && (set.Replication != nil || set.Flags != nil) {
			return dfserr.Errorf(dfserr.ErrInvalid, "a batch cannot open files, create parent directories, or set replication or flags")
		}
	}
	return nil
}
