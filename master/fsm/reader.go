package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// reader gives typed access to the state as of one index. It consults the running command's
// changes, if any, then the cache, then kv. It implements the read methods of namespace.Txn,
// chunks.Txn and locks.Txn. It is not safe for concurrent use, because it reuses its key buffer.
type reader struct {
	kv    schema.Store
	cache *cache // nil: none
	at    dfs.Index
	dirty *changes // nil in a view
	err   error    // first kv or decoding error
	buf   []byte

	past          *past                   // nil unless the reader shows a snapshot
	holdersOfDirs map[dfs.InodeID]holders // remembers the results of holdersOfDir

	ignoresReads bool // see View.BypassCache

	track bool          // whether to fill seen
	seen  []dfs.InodeID // inodes whose attributes or entries were read

	checkHeld bool                 // whether to fill held
	requester dfs.SessionID        // the session that reads; 0: unknown
	held      []*dfsv1.BehindRight // other sessions' delegations on directories that were read; may repeat
}

// recordHeld records another session's delegation on a directory, unless that session has ended.
func (r *reader) recordHeld(id dfs.InodeID, n *namespace.Inode) {
	s, err := r.Session(n.DelegatedTo)
	if last := len(r.held) - 1; err != nil || s == nil || s.GetEnding() || last >= 0 && r.held[last].GetInode() == uint64(id) {
		return // fail has kept any error
	}
	r.held = append(r.held, &dfsv1.BehindRight{Inode: uint64(id), Number: uint64(n.DelegationIndex)})
}

func (r *reader) recordSeen(id dfs.InodeID) {
	if n := len(r.seen); r.track && (n == 0 || r.seen[n-1] != id) {
		r.seen = append(r.seen, id)
	}
}

// fail keeps the first storage error, as opposed to an error of the operation. err may be nil.
func (r *reader) fail(err error) error {
	if r.err == nil {
		r.err = err
	}
	return err
}

// load returns the decoded value of a key, nil when there is none. The value is shared and must not
// be modified.
func (r *reader) load(key []byte) (any, error) {
	if r.dirty != nil {
		if v, ok := r.dirty.get(key); ok {
			return v, nil
		}
	}
	return r.stored(key)
}

// typed gives a result of load its type. A missing value becomes the zero value.
func typed[T any](v any, err error) (T, error) {
	value, _ := v.(T)
	return value, err
}

// typedOK is typed that also reports whether there is a value.
func typedOK[T any](v any, err error) (T, bool, error) {
	value, ok := v.(T)
	return value, ok, err
}

// copyOf copies a shared value, and reports whether there is one.
func copyOf[T any](shared *T, err error) (value T, ok bool, _ error) {
	if shared != nil {
		value = *shared
	}
	return value, shared != nil, err
}

// stored is load without the changes of the running command.
func (r *reader) stored(key []byte) (any, error) {
	if r.past != nil {
		return r.loadPast(key)
	}
	keep := r.cache != nil && cached(key)
	if keep {
		if v, ok := r.cache.get(key, r.at); ok {
			return v, nil
		}
	}
	value, ok, err := r.kv.Get(key)
	if err != nil {
		return nil, r.fail(err)
	}
	var v any
	if ok {
		if v, err = schema.Decode(key, value); err != nil {
			return nil, r.fail(err)
		}
	}
	if keep {
		r.cache.fill(key, v, r.at)
	}
	return v, nil
}

// scan calls fn with each key under prefix that sorts after after (nil: all), and its decoded
// value, until fn returns false. Both after and suffix omit the prefix. scan does not see changes
// of the running command. fn must not keep suffix.
func (r *reader) scan(prefix, after []byte, fn func(suffix []byte, v any) bool) error {
	if after != nil {
		after = append(bytes.Clone(prefix), after...)
	}
	var inner error
	err := r.kv.Iterate(prefix, after, func(key, value []byte) bool {
		v, err := schema.Decode(key, value)
		if err != nil {
			inner = err
			return false
		}
		return fn(key[len(prefix):], v)
	})
	return r.fail(cmp.Or(err, inner))
}

// scanIDs is scan over keys that consist of one id.
func (r *reader) scanIDs(prefix []byte, after uint64, fn func(id uint64, value any) bool) error {
	var from []byte
	if after > 0 {
		from = schema.AppendID(nil, 0, after)[schema.PrefixLen:]
	}
	var inner error
	err := r.scan(prefix, from, func(suffix []byte, value any) bool {
		id, err := schema.IDAt(suffix, 0)
		if err != nil {
			inner = r.fail(err)
			return false
		}
		return fn(id, value)
	})
	return cmp.Or(err, inner)
}

// Inode returns an inode. It implements namespace.Reader.
func (r *reader) Inode(id dfs.InodeID) (namespace.Inode, bool, error) {
	n, ok, err := copyOf(r.inode(id))
	if !ok {
		return n, false, err
	}
	if at, read := r.readAfter(id, n.Atime); read {
		n.Atime = at
	}
	return n, true, err
}

// sharedInode is Inode for a caller that does not modify the result, which is nil if there is none.
// It avoids the copy where it can.
func (r *reader) sharedInode(id dfs.InodeID) (*namespace.Inode, error) {
	n, err := r.inode(id)
	if n == nil {
		return nil, err
	}
	if at, read := r.readAfter(id, n.Atime); read {
		n = new(*n)
		n.Atime = at
	}
	return n, err
}

// inode is sharedInode for a caller that does not need the access time.
func (r *reader) inode(id dfs.InodeID) (*namespace.Inode, error) {
	r.recordSeen(id)
	r.buf = schema.AppendInodeKey(r.buf[:0], id)
	n, err := typed[*namespace.Inode](r.load(r.buf))
	if n != nil && r.checkHeld && n.DelegatedTo != 0 && n.DelegatedTo != r.requester && n.IsDir() {
		r.recordHeld(id, n)
	}
	return n, err
}

// Dentry looks up a name in a directory. It implements namespace.Reader.
func (r *reader) Dentry(dir dfs.InodeID, name []byte) (namespace.Dentry, bool, error) {
	r.recordSeen(dir)
	r.buf = schema.AppendDentryKey(r.buf[:0], dir, name)
	return typedOK[namespace.Dentry](r.load(r.buf))
}

// Dentries iterates over a directory in byte order of names. It implements namespace.Reader.
func (r *reader) Dentries(dir dfs.InodeID, after []byte, fn func(name []byte, d namespace.Dentry) bool) error {
	r.recordSeen(dir)
	prefix := schema.AppendDentryKey(nil, dir, nil)
	var from []byte
	if len(after) > 0 {
		from = append(bytes.Clone(prefix), after...)
	}
	// Like scan, but reuses one message for all entries, because directories can be large.
	var m dfsv1.Dentry
	var inner error
	err := r.kv.Iterate(prefix, from, func(key, value []byte) bool {
		if err := proto.Unmarshal(value, &m); err != nil {
			inner = dfserr.Errorf(dfserr.ErrCorrupt, "value of key %q: %v", key, err)
			return false
		}
		return fn(key[len(prefix):], namespace.Dentry{Inode: dfs.InodeID(m.GetInode()), Type: m.GetType()})
	})
	return r.fail(cmp.Or(err, inner))
}

// Xattr returns an extended attribute, whose value is shared. It implements namespace.Reader.
func (r *reader) Xattr(id dfs.InodeID, name []byte) ([]byte, bool, error) {
	r.buf = schema.AppendXattrKey(r.buf[:0], id, name)
	return typedOK[schema.XattrValue](r.load(r.buf))
}

// XattrNames iterates over an inode's extended attributes. It implements namespace.Reader.
func (r *reader) XattrNames(id dfs.InodeID, fn func(name []byte) bool) error {
	return r.scan(schema.AppendXattrKey(nil, id, nil), nil, func(name []byte, _ any) bool { return fn(name) })
}

// Parent returns a directory's parent, and whether the directory is still linked. It implements
// namespace.Reader. It ignores delegations, because write-back never moves a directory.
func (r *reader) Parent(dir dfs.InodeID) (dfs.InodeID, bool, error) {
	r.buf = schema.AppendInodeKey(r.buf[:0], dir)
	n, err := typed[*namespace.Inode](r.load(r.buf))
	if n == nil {
		return 0, false, err
	}
	return n.Parent, n.Nlink > 0, nil
}

// Orphan returns the orphan record of an inode.
func (r *reader) Orphan(id dfs.InodeID) (namespace.Orphan, bool, error) {
	r.buf = schema.AppendOrphanKey(r.buf[:0], id)
	return typedOK[namespace.Orphan](r.load(r.buf))
}

// Chunk returns a chunk's record.
func (r *reader) Chunk(id dfs.ChunkID) (chunks.Record, bool, error) {
	r.buf = schema.AppendChunkKey(r.buf[:0], id)
	return copyOf(typed[*chunks.Record](r.load(r.buf)))
}

// FileChunk returns the chunk at an index of a file; false is a hole.
func (r *reader) FileChunk(inode dfs.InodeID, index int64) (dfs.ChunkID, bool, error) {
	r.buf = schema.AppendFileKey(r.buf[:0], inode, index)
	id, ok, err := typedOK[schema.FileChunk](r.load(r.buf))
	return dfs.ChunkID(id), ok, err
}

// FileChunks calls fn for a file's chunks from an index on, ascending, until it returns false.
func (r *reader) FileChunks(inode dfs.InodeID, from int64, fn func(index int64, id dfs.ChunkID) bool) error {
	var after []byte
	if from > 0 {
		after = binary.BigEndian.AppendUint64(nil, uint64(from-1))
	}
	var inner error
	err := r.scan(schema.AppendID(nil, schema.KindFile, uint64(inode)), after, func(suffix []byte, v any) bool {
		index, err := schema.IDAt(suffix, 0)
		if err != nil {
			inner = r.fail(err)
			return false
		}
		return fn(int64(index), dfs.ChunkID(v.(schema.FileChunk)))
	})
	return cmp.Or(err, inner)
}

// Garbage returns a garbage record.
func (r *reader) Garbage(index dfs.Index, id dfs.ChunkID) (chunks.Garbage, bool, error) {
	r.buf = schema.AppendGarbageKey(r.buf[:0], index, id)
	return typedOK[chunks.Garbage](r.load(r.buf))
}

// Locks returns the locks on a file. They are shared.
func (r *reader) Locks(inode dfs.InodeID) (locks.Record, bool, error) {
	r.buf = schema.AppendLocksKey(r.buf[:0], inode)
	return copyOf(typed[*locks.Record](r.load(r.buf)))
}

// Marks calls fn with the files that a session has locks on, ascending, until it returns false.
func (r *reader) Marks(id dfs.SessionID, fn func(inode dfs.InodeID) bool) error {
	return r.scanIDs(schema.AppendID(nil, schema.KindMark, uint64(id)), 0, func(inode uint64, _ any) bool { return fn(dfs.InodeID(inode)) })
}

// LockedFiles returns the number of files on which a session holds locks, or 0 for an unknown
// session.
func (r *reader) LockedFiles(id dfs.SessionID) (int64, error) {
	s, err := r.Session(id)
	return s.GetLockedFiles(), err
}

func (r *reader) counters() (schema.Counters, error) {
	return typed[schema.Counters](r.load(schema.KeyCounters))
}

// Totals returns the namespace's counts and its next inode id.
func (r *reader) Totals() (namespace.Totals, error) {
	c, err := r.counters()
	return c.Totals, err
}

// ChunkTotals returns the chunks' counts and the next chunk id.
func (r *reader) ChunkTotals() (chunks.Totals, error) {
	c, err := r.counters()
	return c.Chunk, err
}

// Session returns a session's record, nil when there is none. It is shared.
func (r *reader) Session(id dfs.SessionID) (*dfsv1.SessionRecord, error) {
	r.buf = schema.AppendSessionKey(r.buf[:0], id)
	return typed[*dfsv1.SessionRecord](r.load(r.buf))
}

// Server returns the record of a chunkserver, nil when there is none.
func (r *reader) Server(id dfs.ServerID) (*dfsv1.ServerRecord, error) {
	r.buf = schema.AppendServerKey(r.buf[:0], id)
	return typed[*dfsv1.ServerRecord](r.load(r.buf))
}
