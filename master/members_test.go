package master

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master/backup"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/service/members"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestMembers: a member renews its certificate after the master has restarted. Without the CA's key
// a master neither starts nor listens, in its own directory or in a restored one.
func TestMembers(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "m"), Listen: "127.0.0.1:0", KeyDir: t.TempDir(), Ballast: -1, MinFree: 1 << 20, Logger: testLogger(t)}
	start := func(cfg Config) (*Master, error) {
		t.Helper()
		m, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return m, m.Start(t.Context())
	}
	m, err := start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	token, err := m.MakeToken(t.Context(), TokenOptions{Role: auth.Admin, Name: "ann", Life: time.Hour, Joins: 1})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := (membersService{Master: m}).Join(t.Context(),
		&dfsv1.JoinRequest{Secret: token.Secret[:], Role: string(auth.Admin), PublicKey: []byte("?")}); !errors.Is(err, dfserr.ErrInvalid) {
		t.Errorf("with a key that is none: %v", err)
	}
	ann, err := join.Join(t.Context(), nil, []string{m.Addr()}, token, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		role  auth.Role
		name  string
		life  time.Duration
		joins int
	}{
		{auth.Master, "m", time.Hour, 1},
		{auth.Client, "Ann!", time.Hour, 1},
		{auth.Client, "ann", 0, 1},
		{auth.Client, "ann", time.Hour, 0},
		{auth.Client, "ann", time.Hour, 2},
		{auth.Chunkserver, "c1", time.Hour, 1},
	} {
		if _, err := m.MakeToken(t.Context(), TokenOptions{Role: c.role, Name: c.name, Life: c.life, Joins: c.joins}); !errors.Is(err, dfserr.ErrInvalid) {
			t.Errorf("a token for %+v: %v", c, err)
		}
	}
	cfg.Listen = m.Addr()
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	if m, err = start(cfg); err != nil {
		t.Fatal(err)
	}
	first, _ := ann.Holder.Marshal()
	if err := ann.Renew(t.Context(), nil); err != nil {
		t.Error(err)
	}
	if second, _ := ann.Holder.Marshal(); bytes.Equal(first, second) {
		t.Error("the renewed certificate is the old one")
	}
	var whole bytes.Buffer
	from := backup.From(nil, []string{m.Addr()}, ann.Dial())
	if err := from.Take(t.Context(), &whole); err != nil {
		t.Fatal(err)
	}
	from.Close()
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}

	if err := os.Remove(filepath.Join(cfg.KeyDir, pki.CAFile)); err != nil {
		t.Fatal(err)
	}
	file, restored := filepath.Join(t.TempDir(), "backup"), cfg
	restored.Dir = filepath.Join(t.TempDir(), "restored")
	if err := os.WriteFile(file, whole.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Restore(t.Context(), RestoreConfig{Dir: restored.Dir, File: file}); err != nil {
		t.Fatal(err)
	}
	for name, cfg := range map[string]Config{"its own directory": cfg, "a restored one": restored} {
		if _, err := start(cfg); !errors.Is(err, dfserr.ErrNotExist) || !strings.Contains(err.Error(), "restore the file") {
			t.Errorf("%s, without the key: %v", name, err)
		}
	}
}

// TestRestoreAdmits: while a restoring master waits for chunkservers, they can renew or replace
// certificates and act only in their own names, and expelled members stay out.
func TestRestoreAdmits(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "m"), Listen: "127.0.0.1:0", KeyDir: t.TempDir(), Ballast: -1, MinFree: 1 << 20, Logger: testLogger(t)}
	m, err := New(cfg)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(err)
	must(m.Start(t.Context()))
	masters := []string{m.Addr()}
	enter := func(role auth.Role, name, as string) *join.Membership {
		t.Helper()
		token, err := m.MakeToken(t.Context(), TokenOptions{Role: role, Name: name, Life: time.Hour, Joins: 1})
		must(err)
		member, err := join.Join(t.Context(), nil, masters, token, as)
		must(err)
		return member
	}
	ann, one, two := enter(auth.Admin, "ann", ""), enter(auth.Chunkserver, "", dfs.ServerID(1).String()), enter(auth.Chunkserver, "", dfs.ServerID(2).String())
	beat := func(as *join.Membership, id dfs.ServerID) error {
		pool := rpc.NewPool(nil, as.Dial())
		defer pool.Close()
		cc, err := pool.Get(masters[0])
		must(err)
		stream, err := dfsv1.NewClusterClient(cc).Heartbeat(t.Context())
		if err == nil {
			_ = stream.Send(&dfsv1.HeartbeatRequest{Number: 1, Server: uint64(id), Addr: "127.0.0.1:1", Incarnation: 1}) // Recv says why
			_, err = stream.Recv()
		}
		return err
	}
	must(beat(one, 1))
	must(beat(two, 2))
	superseded := enter(auth.Chunkserver, "", dfs.ServerID(3).String())
	enter(auth.Chunkserver, "", dfs.ServerID(3).String())
	earlier, err := m.MakeToken(t.Context(), TokenOptions{Role: auth.Chunkserver, Life: time.Hour, Joins: 1})
	must(err)
	pool := rpc.NewPool(nil, ann.Dial())
	cc, err := pool.Get(masters[0])
	must(err)
	_, err = dfsv1.NewMasterClient(cc).Expel(t.Context(), &dfsv1.ExpelRequest{Role: string(auth.Chunkserver), Name: dfs.ServerID(2).String()})
	wantErr(t, "an expulsion that no chunkserver stores", err, dfserr.ErrNoReplica)
	pool.Close()
	var whole bytes.Buffer
	from := backup.From(nil, masters, ann.Dial())
	must(from.Take(t.Context(), &whole))
	from.Close()
	must(m.Close())

	cfg.Dir, cfg.Listen = filepath.Join(t.TempDir(), "restored"), masters[0]
	file := filepath.Join(t.TempDir(), "backup")
	must(os.WriteFile(file, whole.Bytes(), 0o600))
	_, err = Restore(t.Context(), RestoreConfig{Dir: cfg.Dir, File: file})
	must(err)
	m, err = New(cfg)
	must(err)
	ctx, cancel := context.WithCancel(t.Context())
	ended, tokenFile := make(chan error, 1), filepath.Join(cfg.Dir, "join-token")
	go func() { ended <- m.Start(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err == nil {
			t.Error("it did not wait")
		}
		_, err := os.Stat(tokenFile)
		wantErr(t, "the token's file after the restore", err, os.ErrNotExist)
	}()
	if err := one.Renew(t.Context(), nil); err != nil {
		t.Errorf("renew: %v", err)
	}
	if err := beat(one, 1); err != nil {
		t.Errorf("a heartbeat: %v", err)
	}
	if err := beat(one, 2); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("in the name of another: %v", err)
	}
	if err := errors.Join(beat(two, 2), two.Renew(t.Context(), nil)); !errors.Is(err, dfserr.ErrNoAccess) || strings.Count(err.Error(), "was expelled") != 2 {
		t.Errorf("expelled: %v", err)
	}

	text, err := os.ReadFile(tokenFile)
	must(err)
	token, err := auth.ParseToken(string(text))
	must(err)
	rejoin := func(token auth.Token, id dfs.ServerID) error {
		member, err := join.Join(t.Context(), nil, masters, token, id.String())
		if err == nil {
			must(beat(member, id))
		}
		return err
	}
	asMaster := token
	asMaster.Role = auth.Master
	wantErr(t, "a token that may have been revoked since the backup", rejoin(earlier, 3), dfserr.ErrSafeMode)
	wantErr(t, "another role", rejoin(asMaster, 3), dfserr.ErrSafeMode)
	wantErr(t, "an expelled server", rejoin(token, 2), dfserr.ErrNoAccess)
	must(rejoin(token, 3))
	must(rejoin(token, 4)) // It has joined after the backup.
	wantErr(t, "a superseded certificate", beat(superseded, 3), dfserr.ErrNoAccess)
}

// TestUsersOfMachines: a machine gets one-day certificates for the single users for which it may
// act, and these cannot obtain others.
func TestUsersOfMachines(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "m"), Listen: "127.0.0.1:0", KeyDir: t.TempDir(), Ballast: -1, MinFree: 1 << 20, Logger: testLogger(t)}
	m, err := New(cfg)
	if err == nil {
		err = m.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	renew := func(as *join.Membership, users string) (*join.Membership, error) {
		key, public, err := auth.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		pool := rpc.NewPool(nil, as.Dial())
		defer pool.Close()
		cc, err := pool.Get(m.Addr())
		if err != nil {
			t.Fatal(err)
		}
		reply, err := dfsv1.NewMembersClient(cc).Renew(t.Context(), &dfsv1.RenewRequest{PublicKey: public, Users: users})
		if err != nil {
			return nil, err
		}
		h, err := auth.NewHolder(key, reply.GetCertificate(), reply.GetCa())
		return &join.Membership{Holder: h}, err
	}
	for name, c := range map[string]struct {
		role    auth.Role
		users   auth.Users
		gives   []string
		refuses []string
	}{
		"ws1":  {auth.Client, auth.AllButRoot(), []string{"1000:1000,27", "65534:65534"}, []string{"0:0", "1000:0", "1-5000", "1000:1000,0", "x"}},
		"ws2":  {auth.Client, auth.Users{First: 1000, Last: 1999}, []string{"1000:1000"}, []string{"2000:2000"}},
		"ann":  {auth.Client, auth.Users{First: 1000, Last: 1000, Groups: []uint32{1000}}, []string{"1000:1000"}, []string{"1000:1000,27"}},
		"boss": {auth.Admin, auth.Users{}, []string{"1000:1000"}, []string{"0:0"}},
	} {
		token, err := m.MakeToken(t.Context(), TokenOptions{Role: c.role, Name: name, Life: time.Hour, Joins: 1, Users: c.users})
		if err != nil {
			t.Fatal(err)
		}
		machine, err := join.Join(t.Context(), nil, []string{m.Addr()}, token, "")
		if err != nil {
			t.Fatal(err)
		}
		for _, users := range c.gives {
			one, err := renew(machine, users)
			if err != nil {
				t.Errorf("%s for %s: %v", name, users, err)
				continue
			}
			if i := one.Holder.Identity(); i.Role != auth.Client || i.Users != users || time.Until(one.Holder.Ends()) > 25*time.Hour {
				t.Errorf("%s gives %s until %v", name, i, one.Holder.Ends())
			}
			if _, err := renew(one, ""); err == nil && name != "ann" {
				t.Errorf("%s renews itself", one.Holder.Identity())
			}
			if _, err := renew(one, "1001:1001"); err == nil {
				t.Errorf("%s lets somebody else in", one.Holder.Identity())
			}
		}
		for _, users := range c.refuses {
			if one, err := renew(machine, users); err == nil {
				t.Errorf("%s gives %s", name, one.Holder.Identity())
			}
		}
		if _, err := renew(machine, ""); err != nil {
			t.Errorf("%s does not renew its own: %v", name, err)
		}
	}
}

// TestNoCertificates: a cluster without an authority says what it is.
func TestNoCertificates(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		if _, err := w.m.MakeToken(t.Context(), TokenOptions{Role: auth.Client, Name: "ws1", Life: time.Hour, Joins: 1}); !errors.Is(err, dfserr.ErrUnsupported) ||
			!strings.Contains(err.Error(), "dfs init") {
			t.Errorf("%v", err)
		}
	})
}

// secureWorld is a master with certificates.
type secureWorld struct {
	*Master
	t *testing.T
}

func newSecureWorld(t *testing.T) *secureWorld {
	t.Helper()
	cfg := Config{
		Dir: filepath.Join(t.TempDir(), "m"), Listen: "127.0.0.1:0", KeyDir: t.TempDir(), Ballast: -1, MinFree: 1 << 20, Logger: testLogger(t),
	}
	m, err := New(cfg)
	if err == nil {
		err = m.Start(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close() })
	return &secureWorld{m, t}
}

// token makes one for a member.
func (g *secureWorld) token(role auth.Role, name string, users auth.Users) auth.Token {
	g.t.Helper()
	token, err := g.MakeToken(g.t.Context(), TokenOptions{Role: role, Name: name, Life: time.Hour, Joins: 1, Users: users})
	if err != nil {
		g.t.Fatal(err)
	}
	return token
}

func (g *secureWorld) enter(token auth.Token) (*join.Membership, error) {
	return join.Join(g.t.Context(), nil, []string{g.Addr()}, token, "")
}

func (g *secureWorld) member(role auth.Role, name string, users auth.Users) *join.Membership {
	g.t.Helper()
	m, err := g.enter(g.token(role, name, users))
	if err != nil {
		g.t.Fatal(err)
	}
	return m
}

// renew gets a certificate for users, with that of a member.
func (g *secureWorld) renew(as *join.Membership, users string) (*join.Membership, error) {
	g.t.Helper()
	key, public, err := auth.NewKey()
	if err != nil {
		g.t.Fatal(err)
	}
	pool := rpc.NewPool(nil, as.Dial())
	defer pool.Close()
	cc, err := pool.Get(g.Addr())
	if err != nil {
		g.t.Fatal(err)
	}
	reply, err := dfsv1.NewMembersClient(cc).Renew(g.t.Context(), &dfsv1.RenewRequest{PublicKey: public, Users: users})
	if err != nil {
		return nil, err
	}
	h, err := auth.NewHolder(key, reply.GetCertificate(), reply.GetCa())
	return &join.Membership{Holder: h}, err
}

// master returns the service as a member sees it.
func (g *secureWorld) master(as *join.Membership) dfsv1.MasterClient {
	g.t.Helper()
	pool := rpc.NewPool(nil, as.Dial())
	g.t.Cleanup(pool.Close)
	cc, err := pool.Get(g.Addr())
	if err != nil {
		g.t.Fatal(err)
	}
	return dfsv1.NewMasterClient(cc)
}

// TestUserAsksTheMachineAgain: a machine's user has access for a day, and must then ask the machine
// again, which may no longer know the user. (RenewRequest.users: "only the caller can get
// another".)
func TestUserAsksTheMachineAgain(t *testing.T) {
	g := newSecureWorld(t)
	machine := g.member(auth.Client, "ws1", auth.AllButRoot())
	ann, err := g.renew(machine, "1000:1000,27")
	if err != nil {
		t.Fatal(err)
	}
	if again, err := g.renew(ann, "1000:1000,27"); err == nil {
		t.Errorf("%s gets himself another certificate, until %v, and so on for ever", ann.Holder.Identity(), again.Holder.Ends())
	}
	// A machine for one user has the same identity as that user.
	if machine, err = g.renew(g.member(auth.Client, "ws2", auth.Users{First: 1000, Last: 1000, Groups: []uint32{1000}}), ""); err != nil {
		t.Fatal(err)
	}
	if ann, err = g.renew(machine, "1000:1000"); err != nil || ann.Holder.Identity() != machine.Holder.Identity() {
		t.Fatalf("%v, %v", ann.Holder.Identity(), err)
	}
	if again, err := g.renew(ann, ""); err == nil {
		t.Errorf("%s gets himself a certificate as the machine has it, until %v", ann.Holder.Identity(), again.Holder.Ends())
	}
}

// TestEndedAccess: a client certificate that expired long ago, as on a discarded laptop, grants no
// access. A chunkserver can return however long it was away, because it holds data.
func TestEndedAccess(t *testing.T) {
	g := newSecureWorld(t)
	token, err := g.MakeToken(t.Context(), TokenOptions{Role: auth.Chunkserver, Life: time.Hour, Joins: 1})
	if err != nil {
		t.Fatal(err)
	}
	server, err := join.Join(t.Context(), nil, []string{g.Addr()}, token, dfs.ServerID(1).String())
	if err != nil {
		t.Fatal(err)
	}
	laptop := g.member(auth.Client, "laptop", auth.AllButRoot())
	for _, c := range []struct {
		who     *join.Membership
		daysAgo int
		renews  bool
	}{{laptop, 85, true}, {laptop, 95, false}, {server, 730, true}} {
		made := time.Now().AddDate(0, 0, -c.daysAgo).Add(-pki.CertificateLife)
		old, err := g.authority.CA.Admit(c.who.Holder.Identity(), made, pki.CertificateLife)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := g.renew(&join.Membership{Holder: old}, ""); (err == nil) != c.renews ||
			err != nil && !strings.Contains(err.Error(), "dfs admin token client laptop") {
			t.Errorf("%s, %d days after its end: %v", old.Identity(), c.daysAgo, err)
		}
	}
}

// TestExpelledWithUsers: expelling an administrator also expels the users that its mount has
// admitted.
func TestExpelledWithUsers(t *testing.T) {
	g := newSecureWorld(t)
	boss, other := g.member(auth.Admin, "boss", auth.Users{}), g.member(auth.Admin, "other", auth.Users{})
	client := g.member(auth.Client, "ws1", auth.AllButRoot())
	for _, machine := range []*join.Membership{client, boss} {
		who := machine.Holder.Identity()
		ann, err := g.renew(machine, "1000:1000")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := g.master(other).Expel(t.Context(), &dfsv1.ExpelRequest{Role: string(who.Role), Name: who.ID}); err != nil {
			t.Fatal(err)
		}
		if _, err := g.master(machine).StatFs(t.Context(), &dfsv1.StatFsRequest{}); !errors.Is(err, dfserr.ErrNoAccess) {
			t.Errorf("%s %s after it was expelled: %v", who.Role, who.ID, err)
		}
		if _, err := g.master(ann).GetAttr(t.Context(),
			&dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Uid: 1000}, Ref: &dfsv1.Ref{}}); !errors.Is(err, dfserr.ErrNoAccess) {
			t.Errorf("a user of %s %s after that was expelled: %v", who.Role, who.ID, err)
		}
		if _, err := g.renew(ann, "1000:1000"); !errors.Is(err, dfserr.ErrNoAccess) {
			t.Errorf("a user of %s %s gets another certificate after that was expelled: %v", who.Role, who.ID, err)
		}
	}
}

// TestNamesOfTwoRoles: users that an administrator's mount has admitted are not rejected because a
// client has the administrator's name.
func TestNamesOfTwoRoles(t *testing.T) {
	g := newSecureWorld(t)
	boss := g.member(auth.Admin, "host1", auth.Users{})
	ann, err := g.renew(boss, "1000:1000")
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // it logs in once more
		g.member(auth.Client, "host1", auth.AllButRoot())
	}
	if _, err := g.master(ann).GetAttr(t.Context(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Uid: 1000}, Ref: &dfsv1.Ref{}}); err != nil {
		t.Errorf("ann, on the machine of admin host1, after client host1 has logged in anew: %v", err)
	}
}

// TestExpelledStaysOut: an unused token that was created for a member before its expulsion is
// invalid.
func TestExpelledStaysOut(t *testing.T) {
	suite.Long(t)
	g := newSecureWorld(t)
	g.member(auth.Client, "ws1", auth.AllButRoot())
	spare := g.token(auth.Client, "ws1", auth.AllButRoot())
	if _, err := g.master(g.member(auth.Admin, "boss", auth.Users{})).Expel(t.Context(),
		&dfsv1.ExpelRequest{Role: string(auth.Client), Name: "ws1"}); err != nil {
		t.Fatal(err)
	}
	if m, err := g.enter(spare); err == nil {
		t.Errorf("%s is back with a token from before it was expelled", m.Holder.Identity())
	}
}

// TestExpelledAdministratorsTokens: an administrator's tokens end with its access.
func TestExpelledAdministratorsTokens(t *testing.T) {
	g := newSecureWorld(t)
	eve, boss := g.member(auth.Admin, "eve", auth.Users{}), g.member(auth.Admin, "boss", auth.Users{})
	made, err := g.master(eve).MakeToken(t.Context(),
		&dfsv1.MakeTokenRequest{Role: string(auth.Admin), Name: "backdoor", LifeMs: members.MaxTokenLife.Milliseconds(), Joins: 1})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := g.master(boss).Expel(t.Context(), &dfsv1.ExpelRequest{Role: string(auth.Admin), Name: "eve"}); err != nil {
		t.Fatal(err)
	}
	token, err := auth.ParseToken(made.GetToken())
	if err != nil {
		t.Fatal(err)
	}
	if m, err := g.enter(token); err == nil {
		t.Errorf("%s enters with a token of an administrator who was expelled", m.Holder.Identity())
	}
}

// TestWhoseToken: a member's record names the creator of its token, and a token can be revoked.
func TestWhoseToken(t *testing.T) {
	g := newSecureWorld(t)
	eve, boss := g.member(auth.Admin, "eve", auth.Users{}), g.master(g.member(auth.Admin, "boss", auth.Users{}))
	var tokens []auth.Token
	for _, name := range []string{"ws1", "ws2"} {
		made, err := g.master(eve).MakeToken(t.Context(),
			&dfsv1.MakeTokenRequest{Role: string(auth.Client), Name: name, LifeMs: time.Hour.Milliseconds(), Joins: 1})
		if err != nil {
			t.Fatal(err)
		}
		token, err := auth.ParseToken(made.GetToken())
		if err != nil {
			t.Fatal(err)
		}
		tokens = append(tokens, token)
	}
	if _, err := g.enter(tokens[0]); err != nil {
		t.Fatal(err)
	}
	members, err := boss.ListMembers(t.Context(), &dfsv1.ListMembersRequest{})
	if err != nil {
		t.Fatal(err)
	}
	let := map[string]string{}
	for _, m := range members.GetMembers() {
		if m.GetRole() != string(auth.Master) { // it has founded the cluster
			let[m.GetName()] = m.GetAdmittedBy()
		}
	}
	if want := map[string]string{"boss": "master", "eve": "master", "ws1": "admin/eve"}; !maps.Equal(let, want) {
		t.Errorf("let in by %v, want %v", let, want)
	}

	list, err := boss.ListTokens(t.Context(), &dfsv1.ListTokensRequest{})
	if err != nil || len(list.GetTokens()) != 1 || list.GetTokens()[0].GetName() != "ws2" || list.GetTokens()[0].GetMaker() != "admin/eve" {
		t.Fatalf("%v, %v: want the one for ws2", list, err)
	}
	if _, err := boss.RevokeToken(t.Context(), &dfsv1.RevokeTokenRequest{Id: list.GetTokens()[0].GetId()}); err != nil {
		t.Fatal(err)
	}
	if _, err := g.enter(tokens[1]); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("by a token that was taken back: %v", err)
	}
	if list, err = boss.ListTokens(t.Context(), &dfsv1.ListTokensRequest{}); err != nil || len(list.GetTokens()) != 0 {
		t.Errorf("%v, %v: want none", list, err)
	}
	if _, err := boss.RevokeToken(t.Context(), &dfsv1.RevokeTokenRequest{Id: "?"}); !errors.Is(err, dfserr.ErrNotExist) {
		t.Errorf("no such token: %v", err)
	}
}

// TestMonitor: a monitor can read metrics, but no file.
func TestMonitor(t *testing.T) {
	g := newSecureWorld(t)
	m := g.master(g.member(auth.Monitor, "nagios", auth.Users{}))
	if _, err := m.ClusterReport(t.Context(), &dfsv1.ClusterReportRequest{}); err != nil {
		t.Error(err)
	}
	if _, err := m.GetAttr(t.Context(), &dfsv1.GetAttrRequest{Ref: &dfsv1.Ref{}}); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("it looks at files: %v", err)
	}
}

// TestManyGroups: a machine's user is admitted with all groups, even with as many as a user
// directory accumulates over years. Above the limit, the error gives the number.
func TestManyGroups(t *testing.T) {
	g := newSecureWorld(t)
	in := func(groups uint32) auth.Users {
		u := auth.Users{First: 1000, Last: 1000}
		for i := range groups {
			u.Groups = append(u.Groups, 1000+i)
		}
		return u
	}
	many := in(300)
	for name, machine := range map[string]auth.Users{"ws1": auth.AllButRoot(), "ann": many} {
		one, err := g.renew(g.member(auth.Client, name, machine), many.String())
		if err != nil || one.Holder.Identity().Users != many.String() {
			t.Errorf("%s, for a user in %d groups: %v", name, len(many.Groups), err)
			continue
		}
		if _, err := g.master(one).GetAttr(t.Context(), &dfsv1.GetAttrRequest{Ref: &dfsv1.Ref{}}); err != nil {
			t.Errorf("%s: the user asks: %v", name, err)
		}
	}
	if _, err := g.renew(g.member(auth.Client, "ws2", auth.AllButRoot()), in(auth.MaxGroups+1).String()); err == nil ||
		!strings.Contains(err.Error(), "4097 groups") {
		t.Errorf("a user in %d groups: %v", auth.MaxGroups+1, err)
	}
}

// TestGroupsOfARange: a machine for a range of users gets the same range of groups, or those that
// are named. One that an earlier master admitted has all groups until it logs in again, and the
// report lists it.
func TestGroupsOfARange(t *testing.T) {
	g := newSecureWorld(t)
	l, err := g.lead()
	if err != nil {
		t.Fatal(err)
	}
	some := auth.Users{First: 1000, Last: 1999}
	old := auth.NewToken(auth.Client, g.authority.CA.KeyHash(), time.Now().Add(time.Hour))
	hash := old.SecretHash()
	if _, err := l.Propose(t.Context(), &dfsv1.Command{Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{
		SecretHash: hash[:], Token: &dfsv1.TokenRecord{Role: "client", Name: "ws1", EndsNs: old.Ends.UnixNano(), Joins: 1, Users: some.String()},
	}}}); err != nil {
		t.Fatal(err)
	}
	first, err := g.enter(old)
	if err != nil {
		t.Fatal(err)
	}
	named := some
	named.Within = []auth.Range{{First: 27, Last: 27}}
	admin := g.master(g.member(auth.Admin, "boss", auth.Users{}))
	for _, c := range []struct {
		machine *join.Membership
		want    string
	}{{first, "1000:1000,27,4"}, {g.member(auth.Client, "ws2", some), "1000:1000"}, {g.member(auth.Client, "ws3", named), "1000:65534,27"}} {
		// The request of a mount that does not know which groups are allowed.
		ann, err := g.renew(c.machine, "1000:1000,27,4")
		if err != nil || ann.Holder.Identity().Users != c.want {
			t.Errorf("%s gives %v, %v, want %s", c.machine.Holder.Identity(), ann.Holder.Identity().Users, err, c.want)
		}
	}
	open := func() (names []string) {
		r, err := admin.ClusterReport(t.Context(), &dfsv1.ClusterReportRequest{})
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range r.GetAnyGroup() {
			names = append(names, m.GetName()+" "+m.GetUsers())
		}
		return names
	}
	if got := open(); len(got) != 1 || got[0] != "ws1 1000-1999" {
		t.Errorf("nobody has decided about the groups of %q", got)
	}
	g.member(auth.Client, "ws1", some)
	if got := open(); len(got) != 0 {
		t.Errorf("after it has logged in anew: %q", got)
	}
}
