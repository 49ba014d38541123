package rebuild

import (
	"slices"
	"testing"

	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// accessOf returns the access of an empty backup at index 10, after some records.
func accessOf(records ...*dfsv1.AccessRecord) *Access {
	a := &Access{Members: map[string]*dfsv1.MemberRecord{}, backup: 10}
	for _, r := range records {
		a.Add(r)
	}
	return a
}

// A newer record can lack a revocation if an earlier restore has missed the one that has it.
func TestNoRecordGivesAccessBack(t *testing.T) {
	key := &dfsv1.KeyRecord{Uid: 1}
	tokenKey := append(slices.Clone(schema.KeyTokens), "hash"...)
	token := func(left uint32) []*dfsv1.AccessRecord_Token {
		return []*dfsv1.AccessRecord_Token{{Fingerprint: schema.TokenFingerprint([]byte("hash")), Left: left}}
	}
	strict := &dfsv1.AccessRecord{Index: 11, Tokens: token(1), Members: map[string]*dfsv1.MemberRecord{"client/a": {Admission: 1, Expelled: true}}}
	lenient := &dfsv1.AccessRecord{
		Index: 12, Tokens: token(3), Members: map[string]*dfsv1.MemberRecord{"client/a": {Admission: 1}}, Keys: []uint64{schema.KeyFingerprint(key)},
	}
	for _, a := range []*Access{accessOf(strict, lenient), accessOf(lenient, strict)} {
		restored := &dfsv1.TokenRecord{Joins: 5}
		if a.limitToken(tokenKey, restored, 0); a.keeps(key) || restored.GetJoins() != 1 || !a.Members["client/a"].GetExpelled() {
			t.Errorf("the key stays: %v, the token is %v, and the member %v", a.keeps(key), restored, a.Members["client/a"])
		}
	}
}

func TestOlderRecordEndsNothing(t *testing.T) {
	a := accessOf(&dfsv1.AccessRecord{Index: 9, BackupRecipients: &dfsv1.SettingRecord{Value: "none"}, Servers: []*dfsv1.ServerAddr{{Server: 1}}})
	token := &dfsv1.TokenRecord{Joins: 1}
	if a.limitToken(schema.KeyTokens, token, 0); !a.keeps(&dfsv1.KeyRecord{}) || token.GetRevoked() || len(a.values())+len(a.Servers()) > 0 {
		t.Errorf("the token is %v, and the new values are %v", token, a.values())
	}
}

// The master's first start compares its configuration with SettingRecord.configured.
// A group of masters ignores its configuration, and does not record it.
func TestConfigurationIsNoEdit(t *testing.T) {
	for name, test := range map[string]struct{ inBackup, later *dfsv1.SettingRecord }{
		"edited since the backup": {&dfsv1.SettingRecord{Value: "none", Configured: "none"}, &dfsv1.SettingRecord{Value: "key", Configured: "key"}},
		"set in a group since":    {nil, &dfsv1.SettingRecord{Value: "key", SetBy: "admin"}},
		"set in a group before":   {&dfsv1.SettingRecord{Value: "key", SetBy: "admin"}, nil},
	} {
		a := accessOf(&dfsv1.AccessRecord{Index: 11, BackupRecipients: test.later})
		a.inBackup, a.configured = test.inBackup, "none"
		got, _ := a.values()[string(recipientsKey())].(*dfsv1.SettingRecord)
		if got.GetValue() != "key" || got.GetConfigured() != "none" || got.GetSetBy() == "" {
			t.Errorf("%s: the setting is %v", name, got)
		}
	}
}
