package fsm

import (
	"bytes"
	"iter"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each directory has sums of what is below it (docs/design/quotas.md). This file reads them, and
// ledger.go maintains them. Its helpers return no errors: the reader keeps the first one, and
// callers check reader.err.

func (r *reader) sums(dir dfs.InodeID) schema.DirSums {
	r.buf = schema.AppendSumsKey(r.buf[:0], dir)
	return schema.Record[schema.DirSums](r.load, r.buf)
}

func (t *txn) setSums(dir dfs.InodeID, s schema.DirSums) {
	t.buf = schema.AppendSumsKey(t.buf[:0], dir)
	t.dirty.set(t.buf, s)
}

// chain yields a directory, and then each ancestor whose sums include it. It reads no inode, so it
// runs into no delegation.
func (r *reader) chain(dir dfs.InodeID) iter.Seq2[dfs.InodeID, schema.DirSums] {
	return func(yield func(dfs.InodeID, schema.DirSums) bool) {
		for at := dir; at != 0; {
			s := r.sums(at)
			if !yield(at, s) {
				return
			}
			at = s.AddedTo()
		}
	}
}

// count returns the progress of the first count, or nil if it has not begun.
func (r *reader) count() *dfsv1.CountRecord {
	return schema.Record[*dfsv1.CountRecord](r.load, schema.KeyCount)
}

// Counted reports whether the sums include all names.
func (v *View) Counted() (bool, error) { return v.count().GetComplete(), v.err }

// pathOf returns a directory's path, or false if the sums do not connect it to the root.
func (r *reader) pathOf(dir dfs.InodeID) ([]byte, bool) {
	var names [][]byte
	for dir != dfs.RootInode {
		s := r.sums(dir)
		if s.Parent == 0 || s.Link == dfsv1.DirectorySums_REMOVED {
			return nil, false
		}
		name := schema.Record[*dfsv1.DirectoryName](r.load, schema.AppendDirNameKey(nil, dir))
		names, dir = append(names, name.GetName()), s.Parent
	}
	slices.Reverse(names)
	return append([]byte("/"), bytes.Join(names, []byte("/"))...), true
}

// Summary returns the totals of a directory, by the lengths that the state records. The caller
// needs the permission to list it. Errors: those of Resolve; ErrNotDir; ErrPermission.
func (v *View) Summary(c permission.Caller, ref namespace.Ref) (dfs.InodeID, *dfsv1.SummaryReply, error) {
	id, n, err := v.ResolveDir(c, ref)
	if err != nil {
		return 0, nil, err
	}
	limit, err := namespace.LimitOf(v, c)
	if err != nil || limit.Above(id) { // a walk shows the caller its own part
		return id, &dfsv1.SummaryReply{}, err
	}
	if err := namespace.Check(c, id, &n, permission.Read|permission.Exec); err != nil {
		return 0, nil, err
	}
	if v.past != nil { // a snapshot has no sums, so the client walks
		return id, &dfsv1.SummaryReply{}, nil
	}
	s, counted := v.sums(id), v.count().GetComplete()
	reply := &dfsv1.SummaryReply{Quota: s.Quota(counted)}
	// With further names, some files of the tree may have their homes outside it.
	if counted && s.Names == s.Directories+s.Files && s.TooDeep == 0 && !s.Huge {
		reply.Exact, reply.Directories, reply.Files, reply.Length, reply.Space = true, s.Directories+1, s.Files, s.Length, s.Space
	}
	return id, reply, v.err
}

// OpenTailsBelow returns those of the files whose recorded lengths are in a directory's sums, and
// may be too low.
func (v *View) OpenTailsBelow(dir dfs.InodeID, files []dfs.InodeID) (map[dfs.InodeID]*namespace.Inode, error) {
	open := map[dfs.InodeID]*namespace.Inode{}
	for _, id := range files {
		n := schema.Record[*namespace.Inode](v.load, schema.AppendInodeKey(nil, id))
		if n == nil || !n.TailOpen || n.Nlink == 0 {
			continue
		}
		for at := range v.chain(n.Home) {
			if at == dir {
				open[id] = n
			}
		}
	}
	return open, v.err
}
