package testcluster

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/suite"
)

// A mount opens files under leases and changes directories by write-back, so the leader learns of
// both late.
func TestExpiryAndMounts(t *testing.T) {
	suite.Long(t)
	cfg := Config{Chunkservers: 3, Client: func(c *client.Config) { c.CacheNames = true }}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c, err := cl.Client(ctx, "mount")
		must(err)
		defer c.Close()
		root, mount, who, data := c.As(client.Caller{}), c.Inodes(), client.Caller{}, pattern(100<<10, 1)
		must(root.Mkdir(ctx, "/d", 0o755))
		dir, err := mount.Lookup(ctx, who, dfs.RootInode, []byte("d"))
		must(err)
		for _, name := range []string{"idle", "read", "written"} {
			f, _, err := mount.CreateFile(ctx, who, dir.Inode, []byte(name), 0o644, true, false)
			must(err)
			_, err = f.Write(data)
			must(errors.Join(err, f.Close()))
		}
		open := func(name string, write bool) (*client.File, error) {
			a, err := mount.Lookup(ctx, who, dir.Inode, []byte(name))
			if err != nil {
				return nil, err
			}
			f, _, err := mount.OpenFile(ctx, who, a.Inode, true, write)
			return f, err
		}
		reader, err := open("read", false)
		must(err)
		writer, err := open("written", true)
		must(err)
		must(root.Admin().SetExpiry(ctx, "/d", []client.ExpiryClause{{Age: 5 * time.Second}}, client.ExpiryOptions{TrashUser: "root"}))
		time.Sleep(30 * time.Second)

		if _, err := open("idle", false); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the mount opens an expired file: %v", err)
		}
		_, err = writer.WriteAt([]byte("new"), 0)
		must(errors.Join(err, writer.Close(), reader.Close()))
		for name, want := range map[string][]byte{"read": data, "written": append([]byte("new"), data[3:]...)} {
			if got, err := root.ReadFile(ctx, "/d/"+name); err != nil || !bytes.Equal(got, want) {
				t.Errorf("the open file %q has %d bytes: %v", name, len(got), err)
			}
		}
		time.Sleep(30 * time.Second)
		report, err := root.Admin().ClusterReport(ctx)
		must(err)
		if report.Totals.Chunks != 0 || report.ExpiryRulesStopped != 0 {
			t.Errorf("after the files were closed: %+v, %+v", report.Totals, report.StoppedExpiryRules)
		}
	})
}

// A rule that was set with a key survives a login that keeps the key and its rights.
func TestExpiryEndsWithItsLogin(t *testing.T) {
	suite.Long(t)
	g, ctx := newGuarded(t), t.Context()
	dial := func(dir string, err error) *client.Client {
		g.must(err)
		c, err := client.Dial(ctx, client.Config{Masters: g.Masters(), LoginDir: dir, Caller: &client.Caller{}})
		g.must(err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	admin := dial(g.Login(auth.Admin, "admin", auth.Users{}))
	logIn := func(readOnly bool) *client.Client {
		users := client.Users{First: ann.UID, Last: bob.UID, ReadOnly: readOnly}
		text, err := admin.Admin().CreateJoinToken(ctx, client.TokenOptions{Role: "client", Name: "ws", Life: time.Hour, Joins: 1, Users: &users, KeepKeys: true})
		g.must(err)
		token, err := auth.ParseToken(text)
		g.must(err)
		m, err := join.Join(ctx, nil, g.Masters(), token, "")
		g.must(err)
		dir := t.TempDir()
		return dial(dir, m.Save(join.FileIn(dir, m)))
	}
	want := func(dir, paused string) {
		t.Helper()
		if rule, err := admin.Admin().ExpiryRule(ctx, dir); err != nil || len(rule.Clauses) != 1 || (rule.Paused == "") != (paused == "") || !strings.Contains(rule.Paused, paused) {
			t.Errorf("%s: %+v, %v; want the pause %q", dir, rule, err, paused)
		}
	}
	for _, dir := range []string{"/machine", "/key"} {
		g.must(errors.Join(admin.Mkdir(ctx, dir, 0o755), admin.Chown(ctx, dir, int(ann.UID), int(ann.GID))))
	}
	machine, clause := logIn(false), client.ExpiryClause{Age: time.Hour}
	k, _, err := machine.As(ann).AccessKeys().Create(ctx, client.KeyOptions{Life: time.Hour, Path: "/key"})
	g.must(err)
	byKey, _ := dial(g.Login(auth.Client, "gw", auth.Users{Gateway: true})).Gateway().As(k, nil)
	for _, refused := range []*client.Client{machine.As(bob), machine.As(client.Caller{}), byKey} {
		if err := refused.Admin().SetExpiry(ctx, "/machine", []client.ExpiryClause{clause}, client.ExpiryOptions{TrashUser: "ann"}); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("a caller without the right sets a rule: %v", err)
		}
	}
	g.must(machine.As(ann).Admin().SetExpiry(ctx, "/machine", []client.ExpiryClause{clause}, client.ExpiryOptions{TrashUser: "ann"}))
	g.must(byKey.Admin().SetExpiry(ctx, "/key", []client.ExpiryClause{clause}, client.ExpiryOptions{TrashUser: "ann"}))
	for c, visible := range map[*client.Client]int{admin: 2, machine.As(ann): 2, byKey: 1, machine.As(bob): 0} {
		if rules, err := c.Admin().ExpiryRules(ctx); err != nil || len(rules) != visible {
			t.Errorf("a caller sees %+v, %v; want %d rules", rules, err, visible)
		}
	}
	want("/machine", "")

	if report, err := logIn(false).Admin().ClusterReport(ctx); err != nil || report.ExpiryRulesStopped != 1 || report.StoppedExpiryRules != nil {
		t.Errorf("a client's report: %+v, %v", report, err)
	}
	want("/machine", "has logged in again")
	want("/key", "")
	logIn(true)
	want("/key", "lost some of its rights")
}
