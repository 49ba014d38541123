package copymode

import (
	"io/fs"
	"testing"

	"pgregory.net/rapid"

	"dfs/internal/namespace"
	"dfs/internal/permission"
)

func TestLimit(t *testing.T) {
	for _, c := range []struct {
		source, wanted, sameGroup, otherGroup fs.FileMode
	}{
		{0o644, 0o666, 0o666, 0o666},
		{0o600, 0o666, 0o600, 0o600},
		{0o640, 0o666, 0o660, 0o600},
		{0o604, 0o666, 0o606, 0o600},
		{0o622, 0o622, 0o622, 0o622},
		{fs.ModeDir | 0o755, 0o777, 0o777, 0o777},
		{fs.ModeDir | 0o751, 0o777, 0o771, 0o711},
		{fs.ModeDir | 0o750, fs.ModeSetgid | 0o750, fs.ModeSetgid | 0o750, fs.ModeSetgid | 0o700},
	} {
		src := Access{Mode: c.source, GID: 1}
		for gid, want := range map[uint32]fs.FileMode{1: c.sameGroup, 2: c.otherGroup} {
			if got := src.Limit(Access{Mode: c.wanted, GID: gid}); got != want {
				t.Errorf("a copy of %v in group %d gets %v of %v, want %v", c.source, gid, got, c.wanted, want)
			}
		}
	}
}

// A team's directory may name its own group in its default ACL.
func TestLimitWithTheGroupNamed(t *testing.T) {
	for named, want := range map[uint32]fs.FileMode{1: 0o660, 2: 0o600} {
		acl, err := permission.NewACL([]permission.ACLEntry{
			{Tag: permission.ACLOwner},
			{Tag: permission.ACLMask},
			{Tag: permission.ACLOther},
			{Tag: permission.ACLOwnerGroup, Perm: 7},
			{Tag: permission.ACLGroup, ID: named, Perm: 7},
		})
		if got := (Access{Mode: 0o660, GID: 1}).Limit(Access{Mode: 0o660, GID: 1, ACL: acl}); got != want || err != nil {
			t.Errorf("with group %d named, the copy gets %v (%v), want %v", named, got, err, want)
		}
	}
}

func drawAccess(t *rapid.T) Access {
	id, perm := rapid.Uint32Range(1, 3), rapid.Uint32Range(0, 7)
	a := Access{Mode: fs.FileMode(0o600 | perm.Draw(t, "group")<<3 | perm.Draw(t, "others")), GID: id.Draw(t, "gid")}
	if rapid.Bool().Draw(t, "has an ACL") {
		var err error
		a.ACL, err = permission.NewACL([]permission.ACLEntry{
			{Tag: permission.ACLOwner},
			{Tag: permission.ACLMask},
			{Tag: permission.ACLOther},
			{Tag: permission.ACLOwnerGroup, Perm: permission.Access(perm.Draw(t, "owning group"))},
			{Tag: permission.ACLUser, ID: id.Draw(t, "user"), Perm: permission.Access(perm.Draw(t, "named user"))},
			{Tag: permission.ACLGroup, ID: id.Draw(t, "named"), Perm: permission.Access(perm.Draw(t, "named group"))},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return a
}

// The file system's own check of permissions is the judge.
func TestNobodyGainsAccess(t *testing.T) {
	reads := func(a Access, c permission.Caller) bool {
		n := &namespace.Inode{Mode: namespace.TypeRegular | uint32(a.Mode), UID: 9, GID: a.GID, ACL: a.ACL}
		return namespace.Check(c, 1, n, permission.Read) == nil
	}
	rapid.Check(t, func(t *rapid.T) {
		src, copied := drawAccess(t), drawAccess(t)
		if rapid.Bool().Draw(t, "keeps the ACL") {
			copied.ACL = src.ACL
		}
		if !src.DependsOnGroup() && src.Limit(copied)&0o044 != src.Limit(Access{Mode: copied.Mode})&0o044 {
			t.Error("the result depends on the group")
		}
		copied.Mode = src.Limit(copied)
		for uid := uint32(1); uid <= 4; uid++ {
			for _, groups := range [][]uint32{{}, {1}, {2}, {3}, {1, 2}, {1, 3}, {2, 3}, {1, 2, 3}} {
				if c := (permission.Caller{UID: uid, GID: 4, Groups: groups}); reads(copied, c) && !reads(src, c) {
					t.Errorf("%+v can read the copy, whose mode is %v", c, copied.Mode)
				}
			}
		}
	})
}
