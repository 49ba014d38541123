package accessrecord

import (
	"cmp"
	"slices"
	"time"

	"dfs/internal/agekey"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/master/fsm"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxKeys bounds the keys in a record, so that it fits into one message beside the members.
const maxKeys = 200_000

// recordOf returns the record of a state, and the number of keys that it leaves out. recipients
// applies if the state lacks that setting.
func recordOf(v *fsm.View, recipients agekey.Recipients, now time.Time) (r *dfsv1.AccessRecord, leftOut int, err error) {
	r = &dfsv1.AccessRecord{Index: uint64(v.Index()), TimeNs: now.UnixNano(), Members: map[string]*dfsv1.MemberRecord{}}
	var keys []*dfsv1.KeyRecord
	settings, err := v.Settings()
	err = cmp.Or(err,
		v.Members(func(role, name string, m *dfsv1.MemberRecord) bool {
			if auth.Role(role) != auth.Master || m.GetExpelled() { // the other masters join again after a restore
				r.Members[dfs.MemberName(role, name)] = m
			}
			return true
		}),
		v.Tokens(func(secretHash []byte, t *dfsv1.TokenRecord) bool {
			if left := t.GetJoins() - uint32(len(t.GetJoined())); left > 0 && !fsm.TokenEnded(t, now.UnixNano()) {
				r.Tokens = append(r.Tokens, &dfsv1.AccessRecord_Token{Fingerprint: schema.TokenFingerprint(secretHash), Left: left})
			}
			return true
		}),
		v.EachKey(func(k *dfsv1.KeyRecord) {
			if k.GetKind() == dfsv1.KeyKind_KEY_KIND_KEY {
				keys = append(keys, k)
			}
		}),
		v.Servers(func(id dfs.ServerID, s *dfsv1.ServerRecord) bool {
			if s.GetAddr() != "" {
				r.Servers = append(r.Servers, &dfsv1.ServerAddr{Server: uint64(id), Addr: s.GetAddr()})
			}
			return true
		}))
	r.Keys = oldestKeys(keys, maxKeys)
	if setting := settings[schema.BackupRecipients]; setting.GetValue() != "" {
		r.BackupRecipients = setting
	} else if recipients != "" {
		r.BackupRecipients = &dfsv1.SettingRecord{Value: string(recipients), SinceNs: now.UnixNano()}
	}
	return r, len(keys) - len(r.Keys), err
}

// oldestKeys returns the fingerprints of at most limit keys. It prefers the oldest, so that a flood
// of new keys displaces none that were in use before.
func oldestKeys(keys []*dfsv1.KeyRecord, limit int) (fingerprints []uint64) {
	slices.SortFunc(keys, func(a, b *dfsv1.KeyRecord) int { return cmp.Compare(a.GetMadeNs(), b.GetMadeNs()) })
	for _, k := range keys[:min(len(keys), limit)] {
		fingerprints = append(fingerprints, schema.KeyFingerprint(k))
	}
	return fingerprints
}
