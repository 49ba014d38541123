package testcluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// provisioned is a cluster with the provisioner k8s for /pool/k8s, and one of its nodes.
type provisioned struct {
	*guarded
	host                     rpc.Network // of all clients
	admin, provisioner, node *client.Client
	member                   *join.Membership // of the provisioner
}

const poolDir = "/pool/k8s"

func provisionerOptions(name, dir string) client.TokenOptions {
	return client.TokenOptions{Role: "client", Name: name, Life: time.Hour, Joins: 1, Users: &client.Users{Path: dir}, Provisioner: true}
}

func nodeOptions() client.TokenOptions {
	return client.TokenOptions{Role: "client", NamePrefix: "k8s", Life: time.Hour, Joins: 1000, Users: &client.Users{Path: poolDir}}
}

func (p *provisioned) dial(dir string, err error) *client.Client {
	p.t.Helper()
	p.must(err)
	c, err := client.Dial(p.t.Context(), client.Config{Masters: p.Masters(), Network: p.host, LoginDir: dir, Caller: &client.Caller{}})
	p.must(err)
	p.t.Cleanup(func() { c.Close() })
	return c
}

func (p *provisioned) token(by *client.Client, o client.TokenOptions) auth.Token {
	p.t.Helper()
	text, err := by.Admin().CreateJoinToken(p.t.Context(), o)
	p.must(err)
	token, err := auth.ParseToken(text)
	p.must(err)
	return token
}

func (p *provisioned) logIn(token auth.Token, suffix string) (*client.Client, *join.Membership) {
	p.t.Helper()
	m, err := join.Join(p.t.Context(), p.host, p.Masters(), token, suffix)
	p.must(err)
	dir := p.t.TempDir()
	return p.dial(dir, m.Save(join.FileIn(dir, m))), m
}

func (p *provisioned) rawMaster(m *join.Membership) (dfsv1.MasterClient, dfsv1.MembersClient) {
	pool := rpc.NewPool(p.host, m.Dial())
	p.t.Cleanup(pool.Close)
	cc, err := pool.Get(p.Masters()[0])
	p.must(err)
	return dfsv1.NewMasterClient(cc), dfsv1.NewMembersClient(cc)
}

func (p *provisioned) refused(what string, got, want error) {
	p.t.Helper()
	if !errors.Is(got, want) {
		p.t.Errorf("%s: %v, want %v", what, got, want)
	}
}

// TestProvisioner runs its steps in order on one cluster.
func TestProvisioner(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, c *Cluster) {
		p := &provisioned{guarded: &guarded{Cluster: c, t: t}, host: c.network(ClientHost(0))}
		p.admin = p.dial(p.Login(auth.Admin, "admin", auth.Users{}))
		for _, dir := range []string{poolDir + "/v", poolDir + "/leaving", "/pool/k8s2", "/other"} {
			p.must(p.admin.MkdirAll(ctx, dir, 0o777))
		}
		p.provisioner, p.member = p.logIn(p.token(p.admin, provisionerOptions("k8s", poolDir)), "")
		p.node, _ = p.logIn(p.token(p.provisioner, nodeOptions()), "n1")
		p.checkInside()
		p.checkOutside()
		p.checkTokens()
		p.checkNames()
		p.checkExpulsions()
	})
}

func (p *provisioned) checkInside() {
	t, ctx, v, space := p.t, p.t.Context(), poolDir+"/v", client.QuotaChange{Space: new(int64(dfs.GiB))}
	p.must(p.member.Renew(ctx, p.host))
	if !p.member.Holder.Identity().Provisioner {
		t.Error("a renewal has dropped the right")
	}
	p.must(p.provisioner.Admin().SetQuota(ctx, v, space))
	p.must(p.provisioner.WriteFile(ctx, v+"/f", pattern(100_000, 1), 0o644))
	s, err := p.provisioner.CreateSnapshot(ctx, v, "s")
	if p.must(err); !s.Protected {
		t.Error("the provisioner's snapshot is not protected")
	}
	for name, c := range map[string]*client.Client{"a node": p.node, "a user of the provisioner": p.provisioner.As(ann)} {
		p.refused(name+" sets a quota", c.Admin().SetQuota(ctx, v, space), client.ErrPermission)
		p.refused(name+" takes a snapshot", second(c.CreateSnapshot(ctx, v, "n")), client.ErrNotPermitted)
		p.refused(name+" deletes a snapshot", c.DeleteSnapshot(ctx, v, "s"), client.ErrNotPermitted)
		p.refused(name+" renames a snapshot", c.RenameSnapshot(ctx, v, "s", "t"), client.ErrNotPermitted)
	}
	p.refused("a node removes a directory with its snapshots", p.node.RemoveAll(ctx, v), client.ErrNotEmpty)
	p.must(p.provisioner.DeleteSnapshot(ctx, v, "s"))

	p.refused("a schedule", p.provisioner.Admin().ScheduleSnapshots(ctx, v, time.Hour, 1), client.ErrNoAccess)
	p.refused("allowing snapshots", p.provisioner.Admin().AllowSnapshots(ctx, v, true), client.ErrNoAccess)
	p.must(p.admin.Admin().ScheduleSnapshots(ctx, v, time.Hour, 1))
	var scheduled []client.Snapshot
	for tick := time.Tick(time.Second); len(scheduled) == 0; <-tick {
		scheduled, _, err = p.admin.Snapshots(ctx, v)
		p.must(err)
	}
	p.refused("deleting a scheduled snapshot", p.provisioner.DeleteSnapshot(ctx, v, scheduled[0].Name), client.ErrNotPermitted)
	p.refused("renaming a scheduled snapshot", p.provisioner.RenameSnapshot(ctx, v, scheduled[0].Name, "mine"), client.ErrNotPermitted)

	_, members := p.rawMaster(p.member)
	key, public, err := auth.NewKey()
	p.must(err)
	reply, err := members.Renew(ctx, &dfsv1.RenewRequest{PublicKey: public, Users: "1000:1000"})
	p.must(err)
	user, err := auth.NewHolder(key, reply.GetCertificate(), reply.GetCa())
	if p.must(err); user.Identity().Provisioner {
		t.Error("a user of the provisioner's machine is a provisioner")
	}
}

func (p *provisioned) checkOutside() {
	t, ctx, space := p.t, p.t.Context(), client.QuotaChange{Space: new(int64(1))}
	for _, dir := range []string{"/", "/pool", poolDir, "/other", poolDir + "/leaving"} {
		p.must(second(p.admin.CreateSnapshot(ctx, dir, "of"+strings.ReplaceAll(dir, "/", "-"))))
	}
	for name, target := range map[string]string{"absolute": "/other", "relative": "../k8s2", "up": "..", "top": "."} {
		p.must(p.provisioner.Symlink(ctx, target, poolDir+"/"+name))
	}
	m, _ := p.rawMaster(p.member)
	root := &dfsv1.Caller{}
	session, err := m.OpenSession(ctx, &dfsv1.OpenSessionRequest{Client: "raw"})
	p.must(err)
	byNumber := func(path string) *dfsv1.Ref {
		r, err := m.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: root, Ref: pathRef(path), Snapshots: true})
		p.must(err)
		return &dfsv1.Ref{Inode: r.GetAttr().GetInode(), Permit: r.GetAttr().GetPermit(), Snapshot: r.GetAttr().GetSnapshot()}
	}
	other, err := p.admin.Stat(ctx, "/other")
	p.must(err)
	upwards := byNumber(poolDir + "/v")
	upwards.Path = []byte("..")
	refs := map[string]*dfsv1.Ref{
		"no ref": nil, "the top by number": byNumber(poolDir), "an ancestor by number": byNumber("/pool"), "a guessed number": {Inode: uint64(other.Attr.Inode)},
		"the parent of a number": upwards, "a directory that was moved out": byNumber(poolDir + "/leaving"),
		"that directory in its snapshot": byNumber(poolDir + "/leaving/.snapshot/of-pool-k8s-leaving"),
	}
	p.must(p.admin.Rename(ctx, poolDir+"/leaving", "/other/left"))
	for _, path := range []string{"/", "/pool", "/pool/k8s2", "/other", "/other/left"} {
		refs[path] = pathRef(path)
	}
	for _, path := range []string{"", "/.", "/v/..", "/..", "/../k8s2", "/absolute", "/relative", "/up", "/top", "/.snapshot/of-pool-k8s/v"} {
		refs[poolDir+path] = pathRef(poolDir + path)
	}
	seq := uint64(0)
	h := func() *dfsv1.MutationHeader {
		seq++
		return &dfsv1.MutationHeader{Session: session.GetSession(), Seq: seq, Caller: &dfsv1.Caller{Within: []byte("/pool")}}
	}
	snapshots := []string{"of-", "of-pool", "of-pool-k8s", "of-other", "of-pool-k8s-leaving"}
	for what, ref := range refs {
		if second(m.SetQuota(ctx, &dfsv1.SetQuotaRequest{Caller: root, Ref: ref, Limits: &dfsv1.QuotaLimits{Space: space.Space}})) == nil {
			t.Errorf("%s: the provisioner has set a quota", what)
		}
		if second(m.CreateSnapshot(ctx, &dfsv1.CreateSnapshotRequest{Header: h(), Ref: ref, Name: []byte("x")})) == nil {
			t.Errorf("%s: the provisioner has taken a snapshot", what)
		}
		for _, name := range snapshots {
			if second(m.DeleteSnapshot(ctx, &dfsv1.DeleteSnapshotRequest{Header: h(), Ref: ref, Name: []byte(name)})) == nil {
				t.Errorf("%s: the provisioner has deleted snapshot %s", what, name)
			}
		}
	}
	// The same requests work inside, so the refusals above are not due to their form.
	p.must(second(m.SetQuota(ctx, &dfsv1.SetQuotaRequest{Caller: root, Ref: byNumber(poolDir + "/v"), Limits: &dfsv1.QuotaLimits{Space: space.Space}})))
	p.must(second(m.CreateSnapshot(ctx, &dfsv1.CreateSnapshotRequest{Header: h(), Ref: byNumber(poolDir + "/v"), Name: []byte("x")})))
	p.must(second(m.DeleteSnapshot(ctx, &dfsv1.DeleteSnapshotRequest{Header: h(), Ref: byNumber(poolDir + "/v"), Name: []byte("x")})))
	for _, name := range snapshots[:3] {
		p.refused("deleting an ancestor's snapshot from below", p.provisioner.DeleteSnapshot(ctx, poolDir+"/v", name), client.ErrInvalid)
	}
	p.refused("a move out", p.provisioner.Rename(ctx, poolDir+"/v", "/other/v"), client.ErrOutside)
	p.refused("a move in", p.provisioner.Rename(ctx, "/other", poolDir+"/other"), client.ErrOutside)
	p.refused("the list of quotas", second(p.provisioner.Admin().Quotas(ctx)), client.ErrNoAccess)
}

func (p *provisioned) checkTokens() {
	t, ctx := p.t, p.t.Context()
	for what, change := range map[string]func(*client.TokenOptions){
		"no directory":      func(o *client.TokenOptions) { o.Users.Path = "" },
		"the default users": func(o *client.TokenOptions) { o.Users = nil },
		"the parent":        func(o *client.TokenOptions) { o.Users.Path = "/pool" },
		"a sibling":         func(o *client.TokenOptions) { o.Users.Path = "/pool/k8s2" },
		"a gateway":         func(o *client.TokenOptions) { o.Users.Gateway = true },
		"a provisioner":     func(o *client.TokenOptions) { o.Provisioner = true },
		"itself":            func(o *client.TokenOptions) { *o = provisionerOptions("k8s", poolDir) },
		"a whole name":      func(o *client.TokenOptions) { o.NamePrefix, o.Name, o.Joins = "", "k8s-x", 1 },
		"another prefix":    func(o *client.TokenOptions) { o.NamePrefix = "k8" },
		"a longer prefix":   func(o *client.TokenOptions) { o.NamePrefix = "k8s-prod" },
		"an administrator":  func(o *client.TokenOptions) { o.Role = "admin" },
		"a chunkserver":     func(o *client.TokenOptions) { *o = client.TokenOptions{Role: "chunkserver", Life: time.Hour, Joins: 1} },
	} {
		o := nodeOptions()
		change(&o)
		p.refused("a provisioner's token for "+what, second(p.provisioner.Admin().CreateJoinToken(ctx, o)), client.ErrNoAccess)
	}
	named := nodeOptions()
	named.Name = "root"
	p.refused("a name beside the prefix", second(p.provisioner.Admin().CreateJoinToken(ctx, named)), client.ErrInvalid)
	for what, change := range map[string]func(*client.TokenOptions){
		"no directory": func(o *client.TokenOptions) { o.Users.Path = "/" },
		"no root":      func(o *client.TokenOptions) { o.Users.First, o.Users.Last = 1, 10 },
		"read-only":    func(o *client.TokenOptions) { o.Users.ReadOnly = true },
		"a gateway":    func(o *client.TokenOptions) { o.Users.Gateway = true },
		"two uses":     func(o *client.TokenOptions) { o.Joins = 2 },
		"a long name":  func(o *client.TokenOptions) { o.Name = strings.Repeat("k", auth.MaxPrefix+1) },
	} {
		o := provisionerOptions("p", poolDir)
		change(&o)
		p.refused("a provisioner with "+what, second(p.admin.Admin().CreateJoinToken(ctx, o)), client.ErrInvalid)
	}
	p.refused("a node's token", second(p.node.Admin().CreateJoinToken(ctx, nodeOptions())), client.ErrNoAccess)
	p.refused("a node's list of tokens", second(p.node.Admin().JoinTokens(ctx)), client.ErrNoAccess)
	p.refused("the list of members", second(p.provisioner.Admin().Members(ctx)), client.ErrNoAccess)
	p.refused("an expulsion", p.provisioner.Admin().RevokeMember(ctx, "client", "k8s-n1"), client.ErrNoAccess)

	foreign := p.token(p.admin, provisionerOptions("k8s2", "/pool/k8s2"))
	p.refused("a revocation", second(p.provisioner.Admin().RevokeJoinToken(ctx, foreign.ID())), client.ErrNoAccess)
	narrow := nodeOptions()
	narrow.Users = &client.Users{Path: poolDir + "/v", ReadOnly: true}
	own := p.token(p.provisioner, narrow)
	listed, err := p.provisioner.Admin().JoinTokens(ctx)
	p.must(err)
	if len(listed) != 2 || !slices.ContainsFunc(listed, func(k client.Token) bool { return k.ID == own.ID() && k.NamePrefix == "k8s" }) {
		t.Errorf("the provisioner lists %+v, want its two tokens", listed)
	}
}

func (p *provisioned) checkNames() {
	t, ctx := p.t, p.t.Context()
	p.logIn(p.token(p.admin, client.TokenOptions{Role: "client", Name: "k8s-ci", Life: time.Hour, Joins: 1}), "")
	p.logIn(p.token(p.admin, nodeOptions()), "byhand")
	token := p.token(p.provisioner, nodeOptions())
	for suffix, want := range map[string]error{
		"ci": dfserr.ErrNoAccess, "byhand": dfserr.ErrNoAccess, "": dfserr.ErrInvalid, "N/1": dfserr.ErrInvalid, strings.Repeat("n", 45): dfserr.ErrInvalid,
	} {
		p.refused("joining as k8s-"+suffix, second(join.Join(ctx, p.host, p.Masters(), token, suffix)), want)
	}
	old := p.node
	p.node, _ = p.logIn(token, "n1")
	p.refused("a node's earlier login", second(old.StatFS(ctx)), client.ErrNoAccess)
	members, err := p.admin.Admin().Members(ctx)
	p.must(err)
	for _, m := range members {
		if m.Provisioner != (m.Name == "k8s") || m.Name == "k8s-n1" && (m.NamePrefix != "k8s" || m.AdmittedBy != "client k8s") {
			t.Errorf("listed: %+v", m)
		}
	}
}

func (p *provisioned) checkExpulsions() {
	ctx := p.t.Context()
	joinWith := func(token auth.Token) error { return second(join.Join(ctx, p.host, p.Masters(), token, "n3")) }
	token := p.token(p.provisioner, nodeOptions())
	expelled, _ := p.logIn(token, "n2")
	p.must(p.admin.Admin().RevokeMember(ctx, "client", "k8s-n2"))
	p.refused("an expelled node", second(expelled.StatFS(ctx)), client.ErrNoAccess)
	p.refused("the token that an expelled node has seen", joinWith(token), dfserr.ErrNoAccess)
	token = p.token(p.provisioner, nodeOptions())
	p.logIn(token, "n2")

	p.provisioner, _ = p.logIn(p.token(p.admin, provisionerOptions("k8s", poolDir)), "")
	p.refused("a token of the provisioner's earlier login", joinWith(token), dfserr.ErrNoAccess)

	token = p.token(p.provisioner, nodeOptions())
	p.must(p.admin.Admin().RevokeMember(ctx, "client", "k8s"))
	p.refused("an expelled provisioner", second(p.provisioner.Admin().CreateJoinToken(ctx, nodeOptions())), client.ErrNoAccess)
	p.refused("an expelled provisioner's token", joinWith(token), dfserr.ErrNoAccess)
	p.must(second(p.node.ReadFile(ctx, poolDir+"/v/f"))) // its nodes stay

	plain, _ := p.logIn(p.token(p.admin, client.TokenOptions{Role: "client", Name: "k8s", Life: time.Hour, Joins: 1, Users: &client.Users{Path: poolDir}}), "")
	p.refused("a plain client of the same name", second(plain.Admin().CreateJoinToken(ctx, nodeOptions())), client.ErrNoAccess)
}
