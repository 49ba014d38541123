package files

import (
	"context"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// LocateMany asks the leader in one call for what a read at the start of each file would ask. It
// returns the content of the inline files, and caches the first chunk's location of the others. A
// file that it skips, or that the leader omits, is left to its read, which also reports any error.
func (t *Table) LocateMany(ctx context.Context, files []*File) (inline map[dfs.InodeID][]byte) {
	var wanted []*dfsv1.PrefetchFile
	for _, f := range files {
		if !f.isLocated() {
			wanted = append(wanted, &dfsv1.PrefetchFile{Inode: uint64(f.id)})
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	// A later reply would be too old to use, and the readers of all the files may be waiting.
	ctx, cancel := context.WithTimeout(ctx, MaxLocationTTL)
	defer cancel()
	reply, err := t.askChunks(ctx, &dfsv1.GetChunksRequest{Inode: wanted[0].GetInode(), Count: 1, Prefetch: wanted[1:], Speculative: true})
	if err != nil {
		return nil
	}
	inline = map[dfs.InodeID][]byte{}
	for _, r := range append(reply.GetPrefetched(), reply) {
		if a := r.GetAttr(); a.GetInline() && a.GetLength() <= dfs.InlineMax {
			data := make([]byte, a.GetLength())
			CopyInline(data, 0, r.GetInlineData(), a.GetLength())
			inline[dfs.InodeID(a.GetInode())] = data
		}
	}
	return inline
}

// isLocated reports whether a read at the start of the file can do without the leader.
func (f *File) isLocated() bool {
	if f.isInline() {
		_, _, ok := f.pending.Bytes()
		return ok
	}
	_, ok := f.t.located.Get(f.id, 0)
	return ok
}
