package rebuild

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// Access combines a backup with the access records that the chunkservers have kept
// (docs/design/security.md). No record can give back what another has taken away, so their order
// does not matter, and an outdated one does no harm. It is not safe for concurrent use.
type Access struct {
	// Members has the latest admission of each member, by role/name.
	Members map[string]*dfsv1.MemberRecord
	// Newest is the record with the highest index, or nil. It may be older than the backup.
	Newest *dfsv1.AccessRecord

	backup     uint64               // its index
	inBackup   *dfsv1.SettingRecord // the backup's recipients; nil if it lacks the setting
	configured string               // the recipients in the restored master's configuration

	// These come from the records that are newer than the backup, and are nil without one.
	keys       map[uint64]bool     // the keys that all of them list
	tokens     map[uint64]uint32   // the fewest uses that any leaves to each token
	recipients *dfsv1.AccessRecord // the newest that has recipients
}

// NewAccess returns the access as of a backup. configured is the value of backup_recipients in the
// configuration of the master that is being restored.
func NewAccess(backup Pairs, index uint64, configured string) (*Access, error) {
	a := &Access{Members: map[string]*dfsv1.MemberRecord{}, backup: index, configured: configured}
	return a, backup(func(key, value []byte) error {
		name, isMember := bytes.CutPrefix(key, schema.KeyMembers)
		if !isMember && !bytes.Equal(key, recipientsKey()) {
			return nil
		}
		v, err := schema.Decode(key, value)
		switch v := v.(type) {
		case *dfsv1.MemberRecord:
			a.Members[string(name)] = v
		case *dfsv1.SettingRecord:
			a.inBackup = v
		}
		return err
	})
}

func recipientsKey() []byte {
	return slices.Concat(schema.KeySettings, []byte(schema.BackupRecipients))
}

// Add takes a record into account.
func (a *Access) Add(r *dfsv1.AccessRecord) {
	for name, m := range r.GetMembers() {
		// An expulsion keeps or raises the number of the admission that it ends.
		known := a.Members[name]
		if cmp.Or(cmp.Compare(m.GetAdmission(), known.GetAdmission()), compareBools(m.GetExpelled(), known.GetExpelled())) > 0 {
			a.Members[name] = m
		}
	}
	if r.GetIndex() > a.Newest.GetIndex() {
		a.Newest = r
	}
	if r.GetIndex() <= a.backup { // it lacks the keys and tokens that were created in between
		return
	}
	if r.GetBackupRecipients() != nil && r.GetIndex() > a.recipients.GetIndex() {
		a.recipients = r
	}
	first := a.keys == nil
	keys, tokens := map[uint64]bool{}, map[uint64]uint32{}
	for _, k := range r.GetKeys() {
		keys[k] = first || a.keys[k]
	}
	for _, t := range r.GetTokens() {
		if tokens[t.GetFingerprint()] = t.GetLeft(); !first {
			tokens[t.GetFingerprint()] = min(t.GetLeft(), a.tokens[t.GetFingerprint()])
		}
	}
	a.keys, a.tokens = keys, tokens
}

// Clone returns a copy that later calls of Add do not change.
func (a *Access) Clone() *Access {
	clone := *a
	clone.Members = maps.Clone(a.Members)
	return &clone
}

// Servers returns the chunkservers of the newest record, unless the backup is newer.
func (a *Access) Servers() []*dfsv1.ServerAddr {
	if a.Newest.GetIndex() <= a.backup {
		return nil
	}
	return a.Newest.GetServers()
}

// values returns the values that take the place of the backup's, by key.
func (a *Access) values() map[string]any {
	values := map[string]any{}
	if a == nil {
		return values
	}
	for name, m := range a.Members {
		values[string(schema.KeyMembers)+name] = m
	}
	if latest := cmp.Or(a.recipients.GetBackupRecipients(), a.inBackup); latest.GetValue() != "" {
		values[string(recipientsKey())] = a.keptAgainstConfiguration(latest)
	}
	return values
}

// keptAgainstConfiguration returns a setting that the master's first start does not change. Its
// configuration may be outdated, because a group of masters ignores that.
func (a *Access) keptAgainstConfiguration(latest *dfsv1.SettingRecord) *dfsv1.SettingRecord {
	setting := proto.CloneOf(latest)
	if setting.GetConfigured() != a.configured {
		setting.Configured, setting.SetBy = a.configured, cmp.Or(setting.GetSetBy(), "restore")
	}
	return setting
}

// accessPairs encodes the result of Access.values.
func accessPairs(values map[string]any) (list []pair, _ error) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		value, err := schema.Encode(values[key])
		if err != nil {
			return nil, err
		}
		list = append(list, pair{[]byte(key), value})
	}
	return list, nil
}

// keeps reports whether a key of the backup stays. Tokens and codes never do: a record of those
// would change with each sign-out, and their holders can get new ones.
func (a *Access) keeps(k *dfsv1.KeyRecord) bool {
	return k.GetKind() == dfsv1.KeyKind_KEY_KIND_KEY && (a == nil || a.keys == nil || a.keys[schema.KeyFingerprint(k)])
}

// limitToken takes from a join token of the backup the uses that it has lost since.
func (a *Access) limitToken(key []byte, t *dfsv1.TokenRecord, nowNs int64) {
	used := uint32(len(t.GetJoined()))
	if a == nil || a.tokens == nil || used >= t.GetJoins() {
		return
	}
	if left := a.tokens[schema.TokenFingerprint(key[len(schema.KeyTokens):])]; left > 0 {
		t.Joins = min(t.GetJoins(), used+left)
	} else {
		t.EndsNs, t.Revoked = min(t.GetEndsNs(), nowNs), true
	}
}
