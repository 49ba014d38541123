package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// A directory's quota, policy and rules are not part of snapshots. When it is deleted, the old
// values of its inode get them, so that a restore can find them for as long as a snapshot has it.

// maxKeptSettings is how many of a directory's newest old values get its settings.
const maxKeptSettings = 1024

// dirSettings returns the settings of an existing directory, or nil if it has none.
func (r *reader) dirSettings(dir dfs.InodeID) *dfsv1.DirectorySettings {
	sums, snapshots := r.sums(dir), r.dirSnapshots(dir)
	s := &dfsv1.DirectorySettings{
		Limits: sums.Limits, Policy: sums.Policy, Expires: r.expiryRule(dir) != nil,
		TakesSnapshots: snapshots.GetAllowed() || len(snapshots.GetSchedules()) > 0,
	}
	if proto.Size(s) == 0 {
		return nil
	}
	return s
}

// keepSettings runs before a directory is deleted, and after its inode has been preserved.
func (t *txn) keepSettings(dir dfs.InodeID) {
	if !t.rules.keepsSettings || !t.hasSnapshots() {
		return
	}
	settings := t.dirSettings(dir)
	if settings == nil {
		return
	}
	newest := schema.AppendOldKey(nil, schema.AppendInodeKey(nil, dir), t.index)
	prefix := newest[:len(newest)-8]
	var keys [][]byte
	_ = t.scan(prefix, nil, func(until []byte, _ any) bool { // the transaction keeps any error
		keys = append(keys, slices.Concat(prefix, until))
		return true
	})
	keys = append(keys, newest) // scan does not see this command's changes
	for _, key := range keys[max(0, len(keys)-maxKeptSettings):] {
		if old := schema.Record[*dfsv1.OldValue](t.load, key); old != nil {
			old = proto.CloneOf(old)
			old.Settings = settings
			t.dirty.set(key, old)
		}
	}
}

// LastSettings returns the settings that a directory in a snapshot has now, or had when it was
// deleted. They are nil if there are none.
func (v *View) LastSettings(dir dfs.InodeID) (*dfsv1.DirectorySettings, error) {
	if settings := v.dirSettings(dir); settings != nil || v.err != nil {
		return settings, v.err
	}
	old, err := v.past.oldValue(schema.AppendInodeKey(nil, dir))
	return old.GetSettings(), err
}
