package meta

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// The reply to a mutation has the file's length, which only chunkservers may know. A mutation that
// has taken effect should not fail because they are unreachable.

// attrReply turns a mutation's result into a reply with the exact length.
func (s *Service) attrReply(ctx context.Context, res *dfsv1.Result, err error) (*dfsv1.AttrReply, error) {
	if err != nil {
		return nil, err
	}
	a, err := s.completeResult(ctx, res.GetAttr())
	if err != nil {
		return nil, err
	}
	return &dfsv1.AttrReply{Attr: a, Index: res.GetIndex(), Changed: res.GetChanged()}, nil
}

// boundReply is attrReply for a caller that can do with a lower bound of the length.
func (s *Service) boundReply(ctx context.Context, res *dfsv1.Result, err error) (*dfsv1.AttrReply, error) {
	if err != nil {
		return nil, err
	}
	a, err := s.completeOrBound(ctx, res.GetAttr())
	if errors.Is(err, dfserr.ErrStaleInode) { // the file has been removed since
		a = res.GetAttr()
	} else if err != nil {
		return nil, err
	}
	return &dfsv1.AttrReply{Attr: a, Index: res.GetIndex(), Changed: res.GetChanged()}, nil
}

// replyFunc is attrReply or boundReply.
type replyFunc func(context.Context, *dfsv1.Result, error) (*dfsv1.AttrReply, error)

// prepareReply chooses the reply to a link or a change of attributes. A caller that names the file
// by its inode may be a mount, whose kernel would drop the pages beyond a lower bound, even dirty
// ones. Such a call fails before it has any effect if no server can tell the length.
func (s *Service) prepareReply(ctx context.Context, file *dfsv1.Ref) (replyFunc, error) {
	if len(file.GetPath()) > 0 {
		return s.boundReply, nil
	}
	v, err := s.View()
	if err != nil {
		return nil, err
	}
	id := dfs.InodeID(file.GetInode())
	var last dfs.ChunkID
	n, _, err := v.Inode(id)
	if err == nil && n.TailOpen && n.Chunks > 0 {
		last, _, err = v.FileChunk(id, n.Chunks-1)
	}
	if v.Close(); last != 0 && !s.replicas.Configs.Reachable(last) {
		_, err = s.attr(ctx, id, &n)
	}
	return s.attrReply, err
}
