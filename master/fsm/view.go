package fsm

import (
	"bytes"
	"cmp"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
)

// View is a read-only view of the state as of one index. It implements namespace.Reader. It belongs
// to one goroutine and must be closed soon, because it keeps the files of its kv generation on
// disk. The values that it returns are shared: the caller may keep them, but must not modify them.
type View struct {
	reader
	txn *kv.ReadTxn
}

// View returns the state as of the newest index that is visible.
func (f *FSM) View() (*View, error) { return f.view(f.db.Read) }

// view pairs a read transaction with the cache of its generation. It uses the cache only if the
// same one was installed both before and after the transaction began.
func (f *FSM) view(open func() (*kv.ReadTxn, error)) (*View, error) {
	before := f.cache.Load()
	txn, err := open()
	if err != nil {
		return nil, err
	}
	v := &View{txn: txn, reader: reader{kv: txn, at: txn.Index(), buf: make([]byte, 0, 64)}}
	if f.cache.Load() == before {
		v.cache = before
	}
	return v, nil
}

// Index returns the view's index.
func (v *View) Index() dfs.Index { return v.at }

// Applied reports whether a request has taken effect, so that a repetition only gets its reply.
func (v *View) Applied(h *dfsv1.MutationHeader) (bool, error) {
	reply, err := typed[*dfsv1.CachedReply](v.load(schema.AppendReplyKey(nil, dfs.SessionID(h.GetSession()), h.GetSeq())))
	return reply != nil && reply.GetSeq() == h.GetSeq(), err
}

// BypassCache makes the view neither use nor fill the cache, from which a scan would evict what
// clients need. Its inodes then lack the times of recent reads, which would cost a lookup each.
func (v *View) BypassCache() { v.cache, v.ignoresReads = nil, true }

// Track makes the view record which inodes it reads from now on; Seen returns them.
func (v *View) Track() { v.track = true }

// Seen returns the inodes whose attributes or entries were read since Track, possibly with
// duplicates. The slice stays valid after the view is closed.
func (v *View) Seen() []dfs.InodeID { return v.seen }

// CheckDelegationsFor turns on delegation checks. From now on the methods that resolve references
// or list directories, except listing.Walk, fail with ErrNamesHeld if they read a directory that is
// delegated to a session other than asker (0: unknown).
func (v *View) CheckDelegationsFor(asker dfs.SessionID) { v.checkHeld, v.requester = true, asker }

// StopChecks undoes Track and CheckDelegationsFor for later reads.
func (v *View) StopChecks() { v.track, v.checkHeld = false, false }

// Conflicts returns the delegations that caused ErrNamesHeld, possibly with duplicates. The slice
// stays valid after the view is closed.
func (v *View) Conflicts() []*dfsv1.BehindRight { return v.held }

// checkDelegations returns ErrNamesHeld if the view has read a directory that may have pending
// write-back changes, and otherwise err.
func (v *View) checkDelegations(err error) error {
	if len(v.held) > 0 {
		return dfserr.Errorf(dfserr.ErrNamesHeld, "directory %d", v.held[0].GetInode())
	}
	return err
}

// Close ends the view. It must be called only once.
func (v *View) Close() {
	if v.past == nil {
		v.txn.Close()
	}
}

// Resolve resolves a reference. Errors are those of namespace.Resolve.
func (v *View) Resolve(c permission.Caller, ref namespace.Ref) (dfs.InodeID, namespace.Inode, error) {
	id, n, err := namespace.Resolve(v, c, ref)
	return id, n, v.checkDelegations(err)
}

// LookupPath resolves a request's reference and returns the inode's attributes. Errors are those of
// namespace.Resolve.
func (v *View) LookupPath(c *dfsv1.Caller, ref *dfsv1.Ref) (*dfsv1.Attr, error) {
	id, n, err := v.Resolve(CallerOf(c), RefOf(ref))
	if err != nil {
		return nil, err
	}
	return AttrOf(id, &n), nil
}

// Open resolves a request's reference and checks the caller's permission for the requested access.
// Errors: those of Resolve; ErrPermission; ErrNotPermitted; ErrIsDir for writing a directory.
func (v *View) Open(r *dfsv1.OpenRequest) (dfs.InodeID, namespace.Inode, error) {
	if r.GetInherited() && (!r.GetWrite() || r.GetRead() || r.GetRef().GetInode() == 0 || len(r.GetRef().GetPath()) > 0) {
		return 0, namespace.Inode{}, dfserr.Errorf(dfserr.ErrInvalid, "an inherited handle is opened by its inode number, and only for writing")
	}
	caller := CallerOf(r.GetCaller())
	id, n, err := v.Resolve(caller, RefOf(r.GetRef()))
	if err != nil {
		return 0, namespace.Inode{}, err
	}
	if r.GetWrite() && n.IsDir() {
		return 0, namespace.Inode{}, dfserr.Errorf(dfserr.ErrIsDir, "inode %d", id)
	}
	var want permission.Access
	if r.GetRead() {
		want |= permission.Read
	}
	if r.GetWrite() {
		want |= permission.Write
	}
	if err := namespace.CheckNotReclaiming(v, id, &n); err != nil {
		return 0, namespace.Inode{}, err
	}
	if r.GetInherited() { // the handle keeps its access; package callauth has checked the member's
		return id, n, nil
	}
	if r.GetWrite() && n.IsRegular() {
		if err := v.mayChange(dfs.SessionID(r.GetSession()), id); err != nil {
			return 0, namespace.Inode{}, err
		}
	}
	return id, n, namespace.CheckOpen(caller, id, &n, want, r.GetAppend())
}

// GetInode returns an inode by its id; ErrStaleInode when it is gone.
func (v *View) GetInode(id dfs.InodeID) (namespace.Inode, error) { return namespace.Get(v, id) }

// Attr returns an inode's attributes by its id; ErrStaleInode when it is gone.
func (v *View) Attr(id dfs.InodeID) (*dfsv1.Attr, error) {
	n, err := v.sharedInode(id)
	if err != nil {
		return nil, err
	}
	if n == nil {
		return nil, dfserr.Errorf(dfserr.ErrStaleInode, "inode %d", id)
	}
	return AttrOf(id, n), nil
}

// GetXattr returns an extended attribute. Errors are those of namespace.GetXattr.
func (v *View) GetXattr(c *dfsv1.Caller, ref *dfsv1.Ref, name []byte) ([]byte, error) {
	value, err := namespace.GetXattr(v, CallerOf(c), RefOf(ref), name)
	return value, v.checkDelegations(err)
}

// ListXattr returns the names of the extended attributes that the caller may see.
func (v *View) ListXattr(c *dfsv1.Caller, ref *dfsv1.Ref) ([][]byte, error) {
	names, err := namespace.ListXattr(v, CallerOf(c), RefOf(ref))
	return names, v.checkDelegations(err)
}

// Stats are the state's counts.
type Stats struct {
	Inodes, Directories int64
	Bytes               int64 // sum of the committed lengths of files
	Chunks              int64
	Orphans             int64 // inodes without a name
	Garbage             int64 // deleted chunks whose replicas may still exist
	ACLs                bool  // at least one inode has ever had an ACL
}

// Stats returns the state's counts.
func (v *View) Stats() (Stats, error) {
	c, err := v.counters()
	return Stats{
		Inodes: c.Inodes, Directories: c.Directories, Bytes: c.Bytes, Orphans: c.Orphans, Chunks: c.Chunk.Chunks, Garbage: c.Chunk.Garbage, ACLs: c.ACLs,
	}, err
}

// Config returns a chunk's configuration with server ids only, nil when there is no such chunk.
func (v *View) Config(id dfs.ChunkID) (*dfsv1.ChunkConfig, error) {
	r, ok, err := v.Chunk(id)
	if err != nil || !ok || id.IsStripe() {
		return nil, err
	}
	return ConfigOf(id, &r), nil
}

// maxChunks bounds what FileConfigs returns.
const maxChunks = 1024

// FileConfigs returns the configurations of the chunks of a file at indexes [first, first+count),
// leaving out holes. count is at most 1024. A chunk that a snapshot has lost has no replicas.
func (v *View) FileConfigs(inode dfs.InodeID, first int64, count int) ([]*dfsv1.ChunkConfig, error) {
	if first < 0 || count < 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "chunks from %d, %d of them", first, count)
	}
	count = min(count, maxChunks)
	var out []*dfsv1.ChunkConfig
	if count <= 2 { // not worth an iterator
		for index := first; index < first+int64(count); index++ {
			id, ok, err := v.FileChunk(inode, index)
			if err != nil {
				return nil, err
			}
			if !ok {
				continue
			}
			if out, err = v.appendConfig(out, FileIndex{Inode: inode, Index: index}, id); err != nil {
				return nil, err
			}
		}
		return out, nil
	}
	var inner error
	err := v.FileChunks(inode, first, func(index int64, id dfs.ChunkID) bool {
		if index >= first+int64(count) {
			return false
		}
		out, inner = v.appendConfig(out, FileIndex{Inode: inode, Index: index}, id)
		return inner == nil
	})
	return out, cmp.Or(err, inner)
}

func (v *View) appendConfig(out []*dfsv1.ChunkConfig, at FileIndex, id dfs.ChunkID) ([]*dfsv1.ChunkConfig, error) {
	r, ok, err := v.Chunk(id)
	lost := false
	if v.past != nil && err == nil {
		if lost = r.Lost(v.past.index); !ok {
			lost, err = v.GivenUp(id)
		}
	}
	if err != nil {
		return out, err
	}
	if !ok && !lost {
		return out, v.fail(dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s of inode %d has no record", id, at.Inode))
	}
	if lost { // leaving it out would make it a hole
		n, err := namespace.GetFile(v, at.Inode)
		if err != nil {
			return out, err
		}
		r = chunks.Record{Inode: at.Inode, Index: at.Index, ChunkSizeLog2: n.ChunkSizeLog2, Replication: n.Replication, Born: true}
	}
	config := ConfigOf(id, &r)
	if v.past != nil {
		config.Inode, config.AsOf = uint64(at.Inode), uint64(v.past.index)
	}
	return append(out, config), nil
}

// Chunks calls fn with the records of chunks with ids above after, ascending, until it returns
// false. The records are shared.
func (v *View) Chunks(after dfs.ChunkID, fn func(id dfs.ChunkID, r *chunks.Record) bool) error {
	return v.scanIDs([]byte{schema.KindChunk, '/'}, uint64(after), func(id uint64, value any) bool { return fn(dfs.ChunkID(id), value.(*chunks.Record)) })
}

// Inodes calls fn with inodes with ids above after, ascending, until it returns false. The inodes
// are shared.
func (v *View) Inodes(after dfs.InodeID, fn func(id dfs.InodeID, n *namespace.Inode) bool) error {
	return v.scanIDs([]byte{schema.KindInode, '/'}, uint64(after), func(id uint64, value any) bool { return fn(dfs.InodeID(id), value.(*namespace.Inode)) })
}

// Orphans calls fn with the inodes above after that have no name, ascending, until it returns
// false.
func (v *View) Orphans(after dfs.InodeID, fn func(id dfs.InodeID, o namespace.Orphan) bool) error {
	return v.scanIDs([]byte{schema.KindOrphan, '/'}, uint64(after), func(id uint64, value any) bool { return fn(dfs.InodeID(id), value.(namespace.Orphan)) })
}

// GarbageID names a garbage record: the index of the command that deleted the chunk, and the chunk.
type GarbageID struct {
	Index dfs.Index
	Chunk dfs.ChunkID
}

// GarbageList calls fn with the deleted chunks above after (zero: from the first), oldest first,
// until it returns false.
func (v *View) GarbageList(after GarbageID, fn func(id GarbageID, g chunks.Garbage) bool) error {
	var from []byte
	if after != (GarbageID{}) {
		from = schema.AppendGarbageKey(nil, after.Index, after.Chunk)[schema.PrefixLen:]
	}
	var inner error
	err := v.scan([]byte{schema.KindGarbage, '/'}, from, func(suffix []byte, value any) bool {
		index, err := schema.IDAt(suffix, 0)
		if err == nil {
			var chunk uint64
			if chunk, err = schema.IDAt(suffix, 8); err == nil {
				return fn(GarbageID{dfs.Index(index), dfs.ChunkID(chunk)}, value.(chunks.Garbage))
			}
		}
		inner = v.fail(err)
		return false
	})
	return cmp.Or(err, inner)
}

// Truncations calls fn with the truncations that are not recorded as finished, in index order,
// until it returns false.
func (v *View) Truncations(fn func(index dfs.Index, inode dfs.InodeID) bool) error {
	return v.scanIDs([]byte{schema.KindTruncation, '/'}, 0, func(id uint64, value any) bool {
		return fn(dfs.Index(id), dfs.InodeID(value.(*dfsv1.Truncation).GetInode()))
	})
}

// TruncatedOwnerless returns the chunks that the truncation at an index removed from its file and
// that snapshots need. They have no garbage records, and their version is at least that index.
func (v *View) TruncatedOwnerless(index dfs.Index) ([]dfs.ChunkID, error) {
	t := schema.Record[*dfsv1.Truncation](v.load, schema.AppendTruncationKey(nil, index))
	return schema.RecastOrNil[dfs.ChunkID](t.GetOwnerless()), v.err
}

// Sessions calls fn with all sessions, ascending, until it returns false.
func (v *View) Sessions(fn func(id dfs.SessionID, s *dfsv1.SessionRecord) bool) error {
	return v.scanIDs([]byte{schema.KindSession, '/'}, 0, func(id uint64, value any) bool { return fn(dfs.SessionID(id), value.(*dfsv1.SessionRecord)) })
}

// Servers calls fn with all chunkservers that have ever registered, ascending, until it returns
// false.
func (v *View) Servers(fn func(id dfs.ServerID, s *dfsv1.ServerRecord) bool) error {
	return v.scanIDs(schema.KeyServers, 0, func(id uint64, value any) bool { return fn(dfs.ServerID(id), value.(*dfsv1.ServerRecord)) })
}

// Settings returns the records of settings, by name.
func (v *View) Settings() (map[string]*dfsv1.SettingRecord, error) {
	records := map[string]*dfsv1.SettingRecord{}
	err := v.scan(schema.KeySettings, nil, func(suffix []byte, value any) bool {
		records[string(suffix)] = value.(*dfsv1.SettingRecord)
		return true
	})
	return records, err
}

// PathOf returns the absolute path of a directory by following its parents. Each level costs a scan
// of the parent's entries. It returns ErrNotDir for other inodes, which may have many names or
// none, and ErrNotExist for a removed directory.
func (v *View) PathOf(id dfs.InodeID) ([]byte, error) {
	var names [][]byte
	for at := id; at != dfs.RootInode; {
		n, err := v.GetInode(at)
		if err != nil {
			return nil, err
		}
		if !n.IsDir() {
			return nil, dfserr.Errorf(dfserr.ErrNotDir, "inode %d", at)
		}
		if n.Nlink == 0 {
			return nil, dfserr.Errorf(dfserr.ErrNotExist, "directory %d has been removed", at)
		}
		var name []byte
		err = v.Dentries(n.Parent, nil, func(candidate []byte, d namespace.Dentry) bool {
			if d.Inode == at {
				name = bytes.Clone(candidate)
			}
			return name == nil
		})
		if err != nil {
			return nil, err
		}
		if name == nil {
			return nil, v.fail(dfserr.Errorf(dfserr.ErrCorrupt, "directory %d has no name in its parent %d", at, n.Parent))
		}
		names = append(names, name)
		at = n.Parent
	}
	if len(names) == 0 {
		return []byte("/"), nil
	}
	var path []byte
	for i := len(names) - 1; i >= 0; i-- {
		path = append(append(path, '/'), names[i]...)
	}
	return path, nil
}
