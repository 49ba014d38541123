package fsm

import (
	"dfs/internal/dfs"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// AddDates completes the reply to a request for dated chunks. While a snapshot has a chunk, every
// change of its bytes first renews its date, so a client may skip a chunk whose id and date are as
// in that snapshot.
func (v *View) AddDates(r *dfsv1.GetChunksRequest, reply *dfsv1.GetChunksReply) error {
	inode := dfs.InodeID(r.GetInode())
	for _, c := range reply.GetChunks() {
		key := schema.AppendFileKey(nil, inode, c.GetIndex())
		value, _, err := v.kv.Get(key)
		if err != nil {
			return v.fail(err)
		}
		since, err := schema.SinceOf(key, value)
		if err != nil {
			return v.fail(err)
		}
		c.Since = new(uint64(since))
	}
	end := r.GetFirst() + int64(min(r.GetCount(), maxChunks))
	return v.FileChunks(inode, end, func(index int64, _ dfs.ChunkID) bool {
		reply.Skip = index - end
		return false
	})
}
