package fsm

import (
	"bytes"
	"crypto/sha256"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// hash makes 32 bytes of a word.
func hash(word string) []byte {
	h := sha256.Sum256([]byte(word))
	return h[:]
}

func TestTokens(t *testing.T) {
	m := newMachine(t)
	now := m.now
	token := func(secret, role, name string, joins uint32) {
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{
			SecretHash: hash(secret), Token: &dfsv1.TokenRecord{Role: role, Name: name, EndsNs: now + int64(time.Hour), Joins: joins},
		}}})
	}
	join := func(secret, role, name, key string) *dfsv1.Result {
		return m.apply(&dfsv1.Command{Op: &dfsv1.Command_Join{Join: &dfsv1.JoinCommand{SecretHash: hash(secret), Role: role, Name: name, KeyHash: hash(key)}}})
	}
	joined := func(res *dfsv1.Result, name string, admission uint64) {
		t.Helper()
		if res.GetErrorReason() != "" || res.GetName() != name || res.GetAdmission() != admission {
			t.Errorf("%+v, want %s with admission %d", res, name, admission)
		}
	}
	refused := func(res *dfsv1.Result, says string) {
		t.Helper()
		if res.GetErrorReason() != dfserr.Reason(dfserr.ErrNoAccess) || !strings.Contains(res.GetErrorText(), says) {
			t.Errorf("%+v, want %q", res, says)
		}
	}

	token("a", "client", "ws1", 1)
	token("b", "chunkserver", "", 2)
	refused(join("c", "client", "", "k"), "is unknown")
	refused(join("a", "chunkserver", "s1", "k"), "is unknown")
	joined(join("a", "client", "", "k1"), "ws1", 1)
	joined(join("a", "client", "", "k1"), "ws1", 1) // the first answer was lost
	refused(join("a", "client", "", "k2"), "limit of uses (1); it was used by ws1")
	joined(join("b", "chunkserver", "s1", "k3"), "s1", 1)
	m.restart()
	joined(join("b", "chunkserver", "s2", "k4"), "s2", 1)
	refused(join("b", "chunkserver", "s3", "k5"), "used by s1, s2")

	m.must(expel("client", "ws1"))
	refused(join("a", "client", "", "k1"), "was used by") // the token that admitted it does not admit it again
	token("d", "client", "ws1", 1)
	if res := join("d", "client", "", "k6"); res.GetName() != "ws1" || res.GetAdmission() <= uint64(now) {
		t.Errorf("%+v: a certificate that was given out before may count again", res)
	}
	refused(join("a", "client", "", "k1"), "was used by") // nor as its successor

	token("e", "admin", "ann", 1)
	m.now += int64(2 * time.Hour)
	refused(join("e", "admin", "", "k7"), "expired on")
	m.now += int64(tokenRetention)
	now = m.now
	token("f", "admin", "ann", 1)
	m.inView(func(v *View) {
		left := 0
		if err := v.scan(schema.KeyTokens, nil, func(suffix []byte, _ any) bool {
			left++
			return bytes.Equal(suffix, hash("f"))
		}); err != nil || left != 1 {
			t.Errorf("%d tokens are left, %v", left, err)
		}
	})
}

func expel(role, name string) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Expel{Expel: &dfsv1.ExpelCommand{Role: role, Name: name}}}
}

// TestExpelAfterRestore is a regression test: a member that joined after the backup could not be
// expelled, because the restored master did not know its name.
func TestExpelAfterRestore(t *testing.T) {
	m := newMachine(t)
	m.must(expel("client", "since"))
	m.inView(func(v *View) {
		if r, err := v.Member("client", "since"); err != nil || !r.GetExpelled() || r.GetAdmission() < uint64(m.now) {
			t.Errorf("%+v, %v: the certificate still counts", r, err)
		}
	})
}

// TestLastAdmin checks that the last administrator cannot be expelled, since no member could join
// afterwards.
func TestLastAdmin(t *testing.T) {
	m := newMachine(t)
	for _, name := range []string{"ann", "bob"} {
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{
			SecretHash: hash(name), Token: &dfsv1.TokenRecord{Role: "admin", Name: name, EndsNs: m.now + int64(time.Hour), Joins: 1},
		}}})
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Join{Join: &dfsv1.JoinCommand{SecretHash: hash(name), Role: "admin", KeyHash: hash(name)}}})
	}
	m.must(expel("admin", "ann"))
	if res := m.apply(expel("admin", "bob")); res.GetErrorReason() != dfserr.Reason(dfserr.ErrInvalid) ||
		!strings.Contains(res.GetErrorText(), "dfs admin token admin") {
		t.Errorf("%+v", res)
	}
}

// TestTokensEnd checks that expelling a member revokes the tokens for its name and those that it
// created, including one that it requested during the expulsion. Older logs keep their effect.
func TestTokensEnd(t *testing.T) {
	for level, ends := range map[uint32]bool{level6 - 1: false, level6: true} {
		m := newOldMachine(t)
		m.must(levelCmd(level))
		token := func(secret, role, name, maker string, admission uint64) *dfsv1.Result {
			return m.apply(&dfsv1.Command{Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{SecretHash: hash(secret), Token: &dfsv1.TokenRecord{
				Role: role, Name: name, EndsNs: m.now + int64(time.Hour), Joins: 2, Maker: maker, MakerAdmission: admission,
			}}}})
		}
		join := func(secret, role, name string) bool {
			return m.apply(&dfsv1.Command{Op: &dfsv1.Command_Join{Join: &dfsv1.JoinCommand{
				SecretHash: hash(secret), Role: role, Name: name, KeyHash: hash(secret + name),
			}}}).GetErrorReason() == ""
		}
		token("ann", "admin", "ann", "master", 0)
		token("eve", "admin", "eve", "master", 0)
		if !join("ann", "admin", "") || !join("eve", "admin", "") {
			t.Fatal("nobody can join")
		}
		token("eve's", "chunkserver", "", "admin/eve", 1)
		token("ann's", "client", "eve", "admin/ann", 1)
		token("for eve", "admin", "eve", "admin/ann", 1)
		if !join("eve's", "chunkserver", "s1") {
			t.Fatal("nobody can join")
		}
		m.must(expel("admin", "eve"))
		if in := join("eve's", "chunkserver", "s2"); in == ends {
			t.Errorf("level %d: by her token: %v", level, in)
		}
		if in := join("for eve", "admin", ""); in == ends {
			t.Errorf("level %d: by one for her: %v", level, in)
		}
		if !join("eve's", "chunkserver", "s1") {
			t.Errorf("level %d: who has joined by her token does not get the answer again", level)
		}
		if !join("ann's", "client", "") {
			t.Errorf("level %d: client eve is another one than admin eve", level)
		}
		if res := token("late", "admin", "mallory", "admin/eve", 1); res.GetErrorReason() != dfserr.Reason(dfserr.ErrNoAccess) {
			t.Errorf("level %d: a token of hers that comes late: %+v", level, res)
		}
	}
}

// A provisioner must not use up the tokens of the whole cluster.
func TestProvisionerKeepsItsLatestTokens(t *testing.T) {
	m := newMachine(t)
	token := func(secret string, r *dfsv1.TokenRecord) {
		r.Role, r.Joins, r.EndsNs = "client", 1, m.now+int64(time.Hour)
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{SecretHash: hash(secret), Token: r}}})
		m.now += int64(time.Second)
	}
	joins := func(secret string) bool {
		return m.apply(&dfsv1.Command{Op: &dfsv1.Command_Join{Join: &dfsv1.JoinCommand{
			SecretHash: hash(secret), Role: "client", Name: "n", KeyHash: hash("key"),
		}}}).GetErrorReason() == ""
	}
	token("other", &dfsv1.TokenRecord{Name: "ws"})
	token("own", &dfsv1.TokenRecord{Name: "k8s", Provisioner: true})
	joins("own")
	for i := range maxProvisionerTokens + 1 {
		token(strings.Repeat("x", i), &dfsv1.TokenRecord{NamePrefix: "k8s", Maker: "client/k8s", MakerAdmission: 1})
	}
	if first, second, other := joins(""), joins("x"), joins("other"); first || !second || !other {
		t.Errorf("the first token admits: %v, the second: %v, another maker's: %v", first, second, other)
	}
}
