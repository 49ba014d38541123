package fsm

import (
	"bytes"
	"iter"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// Each directory has sums of what is below it (docs/design/quotas.md). This file reads them, and
// ledger.go maintains them. Its helpers return no errors: the reader keeps the first one, and
// callers check reader.err.

// Sums describe what is below a directory.
type Sums struct {
	Names       int64
	Directories int64
	Files       int64 // inodes other than directories whose home is in the tree
	Length      int64 // of the regular ones among them, in bytes
	Space       int64 // the same, each times its replication
	TooDeep     int64 // subtrees that are left out
}

func (s Sums) plus(d Sums) Sums {
	return Sums{
		s.Names + d.Names, s.Directories + d.Directories, s.Files + d.Files,
		s.Length + d.Length, s.Space + d.Space, s.TooDeep + d.TooDeep,
	}
}

func (s Sums) negated() Sums {
	return Sums{-s.Names, -s.Directories, -s.Files, -s.Length, -s.Space, -s.TooDeep}
}

// chargeOf returns what a file adds to the sums of its home, apart from its name.
func chargeOf(n *namespace.Inode) Sums {
	if !n.IsRegular() {
		return Sums{Files: 1}
	}
	return Sums{Files: 1, Length: n.Length, Space: n.Length * Copies(n)}
}

// Copies returns how many times a regular file's length counts as space.
func Copies(n *namespace.Inode) int64 { return int64(max(1, n.Replication)) }

// dirSums is the value under q/<directory>; see dfsv1.DirectorySums. A directory without that key
// has the zero value.
type dirSums struct {
	Sums
	parent dfs.InodeID
	link   dfsv1.DirectorySums_Link
	height uint32
	limits *dfsv1.QuotaLimits // shared; nil if it has none
}

// addedTo returns the directory whose sums include these, or 0.
func (s *dirSums) addedTo() dfs.InodeID {
	if s.link != dfsv1.DirectorySums_ADDED {
		return 0
	}
	return s.parent
}

// charge returns what the directory adds to the sums of its parent, with its name.
func (s *dirSums) charge() Sums {
	if s.link == dfsv1.DirectorySums_TOO_DEEP {
		return Sums{Names: 1, Directories: 1, TooDeep: 1}
	}
	return s.plus(Sums{Names: 1, Directories: 1})
}

func (s *dirSums) proto() *dfsv1.DirectorySums {
	return &dfsv1.DirectorySums{
		Parent: uint64(s.parent), Link: s.link, Height: s.height, Limits: s.limits,
		Names: s.Names, Directories: s.Directories, Files: s.Files, Length: s.Length, Space: s.Space, TooDeep: s.TooDeep,
	}
}

func dirSumsOf(m *dfsv1.DirectorySums) dirSums {
	return dirSums{
		Sums:   Sums{m.GetNames(), m.GetDirectories(), m.GetFiles(), m.GetLength(), m.GetSpace(), m.GetTooDeep()},
		parent: dfs.InodeID(m.GetParent()), link: m.GetLink(), height: m.GetHeight(), limits: m.GetLimits(),
	}
}

func (r *reader) sums(dir dfs.InodeID) dirSums {
	r.buf = appendSumsKey(r.buf[:0], dir)
	v, _ := r.load(r.buf)
	s, _ := v.(dirSums)
	return s
}

func (t *txn) setSums(dir dfs.InodeID, s dirSums) {
	t.buf = appendSumsKey(t.buf[:0], dir)
	t.dirty.set(t.buf, s)
}

// chain yields a directory, and then each ancestor whose sums include it. It reads no inode, so it
// runs into no delegation.
func (r *reader) chain(dir dfs.InodeID) iter.Seq2[dfs.InodeID, dirSums] {
	return func(yield func(dfs.InodeID, dirSums) bool) {
		for at := dir; at != 0; {
			s := r.sums(at)
			if !yield(at, s) {
				return
			}
			at = s.addedTo()
		}
	}
}

// count returns the progress of the first count, or nil if it has not begun.
func (r *reader) count() *dfsv1.CountRecord {
	v, _ := r.load(keyCount)
	progress, _ := v.(*dfsv1.CountRecord)
	return progress
}

// Counted reports whether the sums include all names.
func (v *View) Counted() (bool, error) { return v.count().GetComplete(), v.err }

// pathOf returns a directory's path, or false if the sums do not connect it to the root.
func (r *reader) pathOf(dir dfs.InodeID) ([]byte, bool) {
	var names [][]byte
	for dir != dfs.RootInode {
		s := r.sums(dir)
		if s.parent == 0 || s.link == dfsv1.DirectorySums_REMOVED {
			return nil, false
		}
		v, _ := r.load(appendDirNameKey(nil, dir))
		name, _ := v.(*dfsv1.DirectoryName)
		names, dir = append(names, name.GetName()), s.parent
	}
	slices.Reverse(names)
	return append([]byte("/"), bytes.Join(names, []byte("/"))...), true
}

// Summary returns the totals of a directory, by the lengths that the state records. The caller
// needs the permission to list it. Errors: those of Resolve; ErrNotDir; ErrPermission.
func (v *View) Summary(c namespace.Caller, ref namespace.Ref) (dfs.InodeID, *dfsv1.SummaryReply, error) {
	id, n, err := v.ResolveDir(c, ref)
	if err != nil {
		return 0, nil, err
	}
	limit, err := namespace.LimitOf(v, c)
	if err != nil || limit.Above(id) { // a walk shows the caller its own part
		return id, &dfsv1.SummaryReply{}, err
	}
	if err := namespace.Check(c, id, &n, namespace.Read|namespace.Exec); err != nil {
		return 0, nil, err
	}
	if v.past != nil { // a snapshot has no sums, so the client walks
		return id, &dfsv1.SummaryReply{}, nil
	}
	s, counted := v.sums(id), v.count().GetComplete()
	reply := &dfsv1.SummaryReply{Quota: s.quota(counted)}
	// With further names, some files of the tree may have their homes outside it.
	if counted && s.Names == s.Directories+s.Files && s.TooDeep == 0 {
		reply.Exact, reply.Directories, reply.Files, reply.Length, reply.Space = true, s.Directories+1, s.Files, s.Length, s.Space
	}
	return id, reply, v.err
}

// OpenTailsBelow returns those of the files whose recorded lengths are in a directory's sums, and
// may be too low.
func (v *View) OpenTailsBelow(dir dfs.InodeID, files []dfs.InodeID) (map[dfs.InodeID]*namespace.Inode, error) {
	open := map[dfs.InodeID]*namespace.Inode{}
	for _, id := range files {
		value, _ := v.load(appendInodeKey(nil, id))
		n, _ := value.(*namespace.Inode)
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
