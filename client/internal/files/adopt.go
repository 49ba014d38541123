package files

import (
	"context"

	"dfs/client/internal/pending"
	dfsv1 "dfs/proto/dfs/v1"
)

// Adopt offers count chunks of a file in a snapshot, from first on, to this new file. It returns
// the indexes of those that the file has got, in order. The file must not have been written yet.
func (f *File) Adopt(ctx context.Context, source *dfsv1.Ref, first int64, count uint32) ([]int64, error) {
	release, err := f.lockGrow(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	var reply *dfsv1.AdoptChunksReply
	a, err := f.byInode(ctx, false,
		func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) (_ pending.Reply, err error) {
			reply, err = m.AdoptChunks(ctx, &dfsv1.AdoptChunksRequest{Header: h, Inode: uint64(f.id), Source: source, First: first, Count: count})
			return reply, err
		})
	if err != nil || len(reply.GetAdopted()) == 0 {
		return nil, err
	}
	f.Changed()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.learnLayoutLocked(&a)
	return reply.GetAdopted(), nil
}
