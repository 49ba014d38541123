package fsm

import (
	"bytes"
	"cmp"
	"iter"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// past is a store that shows the i/, d/, x/ and c/ keys as they were when a snapshot was taken,
// and all other keys as they are. A key outside the snapshot has either the value that it had then,
// or none.
type past struct {
	present  schema.Store
	index    dfs.Index
	outside  dfs.InodeID // the parent of the snapshot's directory, if paths must not lead there; else 0
	private  bool        // files have only their owners' permissions
	cacheKey []byte      // a buffer
}

// AsOf returns a view of a snapshot, which is valid until v is closed and needs no Close of its
// own. Errors: those of Snapshot.
//
// Its methods that resolve references, list directories, or read inodes, extended attributes or a
// file's chunks show the snapshot. A reference must start at an inode of the snapshot, and the
// caller must have no Within. A path that leaves the snapshot, by ".." or by an absolute link,
// fails with ErrNotExist. The length of a file with an open tail is a lower bound. The
// configurations of a file's chunks have AsOf set. One has no replicas if the chunk was given up,
// or a revert has cost the snapshot its state. In history, files have only their owners'
// permissions.
func (v *View) AsOf(index dfs.Index) (*View, error) {
	s, err := v.Snapshot(index)
	if err != nil {
		return nil, err
	}
	view := &View{txn: v.txn, reader: v.pastReader(s)}
	view.past.private = s.GetHistory()
	if s.Dir() != dfs.RootInode {
		top, err := view.GetInode(s.Dir())
		if err != nil {
			return nil, err
		}
		view.past.outside = top.Parent
	}
	return view, nil
}

// pastReader returns a reader of a snapshot. It does not see the changes of a running command.
func (r *reader) pastReader(s Snapshot) reader {
	p := &past{present: r.kv, index: s.Index}
	return reader{kv: p, past: p, cache: r.cache, at: r.at}
}

// preserved reports whether snapshots keep the old values of a key, or of the keys with a prefix.
func preserved(key []byte) bool {
	return key[0] == schema.KindInode || key[0] == schema.KindDentry || key[0] == schema.KindXattr || key[0] == schema.KindFile
}

// loadPast is reader.stored for a snapshot.
func (r *reader) loadPast(key []byte) (v any, err error) {
	p := r.past
	present := reader{kv: p.present, cache: r.cache, at: r.at}
	switch {
	case !preserved(key):
		v, err = present.stored(key)
	case key[0] != schema.KindInode:
		v, err = r.cachedPast(key, p.Get)
	case p.outside != 0 && (schema.InodeOfKey(key) == p.outside || schema.InodeOfKey(key) == dfs.RootInode):
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "the path leads out of the snapshot")
	default: // most inodes have not changed, and share the live tree's cache
		v, err = present.stored(key)
		if n, _ := v.(*namespace.Inode); err == nil && (n == nil || n.Version > p.index) {
			v, err = r.cachedPast(key, p.getOld)
		}
		if v = inSnapshot(v); v != nil && p.private {
			v = ownerOnly(v.(*namespace.Inode))
		}
	}
	if err != nil {
		return nil, r.fail(err)
	}
	return v, nil
}

// inSnapshot returns an inode as a snapshot shows it: without a delegation, and only if it had a
// name.
func inSnapshot(v any) any {
	n, _ := v.(*namespace.Inode)
	switch {
	case n == nil || n.Nlink == 0:
		return nil
	case n.DelegatedTo != 0:
		shown := *n
		shown.DelegatedTo, shown.DelegationIndex = 0, 0
		return &shown
	}
	return n
}

// cachedPast returns the decoded value that get finds. A snapshot's values never change, so the
// cache can hold them under keys that no command writes.
func (r *reader) cachedPast(key []byte, get func(key []byte) ([]byte, bool, error)) (v any, err error) {
	p, keep := r.past, r.cache != nil && cached(key)
	if keep {
		p.cacheKey = append(schema.AppendSnapshotKey(p.cacheKey[:0], p.index), key...)
		if v, ok := r.cache.get(p.cacheKey, r.at); ok {
			return v, nil
		}
	}
	value, ok, err := get(key)
	if ok {
		v, err = schema.Decode(key, value)
	}
	if keep && err == nil {
		r.cache.fill(p.cacheKey, v, r.at)
	}
	return v, err
}

// Get returns the value that a key had in the snapshot.
func (p *past) Get(key []byte) ([]byte, bool, error) {
	value, ok, err := p.present.Get(key)
	if err != nil || !preserved(key) {
		return value, ok, err
	}
	if ok {
		if since, err := schema.SinceOf(key, value); err != nil || since <= p.index {
			return value, err == nil, err
		}
	}
	return p.getOld(key)
}

// getOld is Get for a key whose present value is known not to be in the snapshot.
func (p *past) getOld(key []byte) ([]byte, bool, error) {
	old, err := p.oldValue(key)
	return old.GetValue(), old != nil, err
}

// oldValue returns the value that a key had in the snapshot if it has been replaced since, else
// nil.
func (p *past) oldValue(key []byte) (found *dfsv1.OldValue, err error) {
	after := schema.AppendOldKey(nil, key, p.index)
	iterErr := p.present.Iterate(after[:len(after)-8], after, func(oldKey, value []byte) bool {
		found, err = p.decodeOld(oldKey, value)
		return false
	})
	return found, cmp.Or(iterErr, err)
}

// decodeOld returns an old value, or nil if the key did not have it in the snapshot.
func (p *past) decodeOld(oldKey, value []byte) (*dfsv1.OldValue, error) {
	if _, until := schema.SplitOldKey(oldKey); until <= p.index {
		return nil, nil
	}
	old := &dfsv1.OldValue{}
	if err := proto.Unmarshal(value, old); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "value of key %q: %v", oldKey, err)
	}
	if dfs.Index(old.GetSince()) > p.index {
		return nil, nil
	}
	return old, nil
}

// oldValues yields the keys and values of the snapshot that have been replaced since, under the
// rules of Iterate. It stores any error in err.
func (p *past) oldValues(prefix, after []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		var from []byte
		if after != nil {
			from = schema.AppendOldKey(nil, after, 1<<64-1)
		}
		iterErr := p.present.Iterate(append([]byte{schema.KindOld, '/'}, prefix...), from, func(oldKey, value []byte) bool {
			var old *dfsv1.OldValue
			if old, *err = p.decodeOld(oldKey, value); old == nil {
				return *err == nil
			}
			key, _ := schema.SplitOldKey(oldKey)
			return yield(key, old.GetValue())
		})
		*err = cmp.Or(*err, iterErr)
	}
}

// Iterate merges the present values that the snapshot contains with its old ones. No key has both.
func (p *past) Iterate(prefix, after []byte, fn func(key, value []byte) bool) error {
	if !preserved(prefix) {
		return p.present.Iterate(prefix, after, fn)
	}
	var oldErr, inner error
	next, stop := iter.Pull2(p.oldValues(prefix, after, &oldErr))
	defer stop()
	oldKey, oldValue, pending := next()
	wanted := true
	// emitOld passes on the old values that sort before a key, or all if it is nil.
	emitOld := func(before []byte) {
		for wanted && pending && (before == nil || bytes.Compare(oldKey, before) < 0) {
			if wanted = fn(oldKey, oldValue); wanted {
				oldKey, oldValue, pending = next()
			}
		}
		wanted = wanted && oldErr == nil
	}
	err := p.present.Iterate(prefix, after, func(key, value []byte) bool {
		var since dfs.Index
		if since, inner = schema.SinceOf(key, value); inner != nil {
			return false
		}
		if emitOld(key); wanted && since <= p.index {
			wanted = fn(key, value)
		}
		return wanted
	})
	if err == nil && inner == nil {
		emitOld(nil)
	}
	return cmp.Or(err, inner, oldErr)
}
