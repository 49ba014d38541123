package main

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/rpc"
)

// loginTo stores a login for a cluster, as dfs login does.
func (r *rig) loginTo(cluster dfs.ClusterID, masters ...string) *join.Membership {
	r.t.Helper()
	ca := must(auth.NewCA(cluster, time.Now()))
	h := must(ca.Admit(auth.Identity{Cluster: cluster, Role: auth.Client, ID: "ws1", Admission: 1}, time.Now(), time.Hour))
	m := &join.Membership{Masters: masters, Holder: h}
	if err := r.env.SaveLogin(m); err != nil {
		r.t.Fatal(err)
	}
	return m
}

// TestEndOfCurrentCluster: after the current cluster changes, commands print a notice until it has
// appeared on a terminal.
func TestEndOfCurrentCluster(t *testing.T) {
	r := newRig(t)
	r.env.DropCurrent(t.Context(), []string{"127.0.0.1:7400"})
	r.loginTo(1, "192.0.2.1:7400")
	says := func(want string) {
		t.Helper()
		if code, _, errOut := r.run("rm", "-r", "-f", "/nothing"); code != 0 || errOut != want {
			t.Errorf("rm: exit %d, it says %q, want %q", code, errOut, want)
		}
	}
	says("")
	if err := r.env.SetCurrent([]string{"127.0.0.1:7401"}); err != nil {
		t.Fatal(err)
	}
	says("")
	r.env.DropCurrent(t.Context(), []string{"127.0.0.1:7401"})
	const line = "dfs: the cluster at 127.0.0.1:7401 has stopped; using the cluster at 192.0.2.1:7400\n"
	says(line)
	if code, _, errOut := r.run("--masters", "192.0.2.1", "ls", "/"); code != 0 || errOut != "" {
		t.Errorf("to whoever names the cluster it is said, too: exit %d %s", code, errOut)
	}
	r.env.ErrIsTerminal = true
	says(line)
	says("")
}

// TestEarlierLogin: commands print a notice if the cluster that answers is not that of the last
// login.
func TestEarlierLogin(t *testing.T) {
	r := newRig(t)
	ca := must(auth.NewCA(1, time.Now()))
	master := must(ca.Admit(auth.Identity{Cluster: 1, Role: auth.Master, ID: "m"}, time.Now(), time.Hour))
	lis := must((&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0"))
	s := rpc.NewServer(rpc.ServerOptions{TLS: master.Server(), Guard: auth.NewGuard(master, false)})
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	defer func() {
		s.Stop()
		<-done
	}()
	own := &join.Membership{
		Masters: []string{lis.Addr().String()},
		Holder:  must(ca.Admit(auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: 1}, time.Now(), time.Hour)),
	}
	if err := errors.Join(r.env.SaveLogin(own), os.Chtimes(own.Path(), time.Time{}, time.Now().Add(-time.Hour))); err != nil {
		t.Fatal(err)
	}
	r.loginTo(2, own.Masters...)
	want := "dfs: " + own.Masters[0] + " belongs to cluster 0000000000000001 again, not to cluster 0000000000000002; using your earlier login\n"
	for i, line := range []string{want, want, ""} {
		r.env.ErrIsTerminal = i > 0
		if code, _, errOut := r.run("rm", "-r", "-f", "/nothing"); code != 0 || errOut != line {
			t.Errorf("exit %d, it says %q, want %q", code, errOut, line)
		}
	}
}

// TestEmptyMasters: an empty value counts as not given, as in other programs and in the first
// release.
func TestEmptyMasters(t *testing.T) {
	r := newRig(t)
	current := "127.0.0.1:7400 (from " + r.env.CurrentFile() + ")\n"
	for _, c := range []struct{ variable, line, says string }{
		{"", "ls /", "dfs: ignoring DFS_MASTERS because it is empty; using the cluster at " + current},
		{"e:1", "--masters= ls /", "dfs: ignoring --masters because it is empty; using the cluster at e:1 (from DFS_MASTERS)\n"},
		{"e:1", "ls /", ""},
		{"", "--masters f:1 ls /", ""},
	} {
		r.env.Lookup = lookupIn(map[string]string{"DFS_MASTERS": c.variable})
		if code, _, errOut := r.run(strings.Fields(c.line)...); code != 0 || errOut != c.says {
			t.Errorf("DFS_MASTERS=%s dfs %s: exit %d\n%s", c.variable, c.line, code, errOut)
		}
	}
}

// TestLogout checks that logout ends one login and names the new current cluster.
func TestLogout(t *testing.T) {
	r := newRig(t)
	r.env.DropCurrent(t.Context(), []string{"127.0.0.1:7400"}) // another process may listen there
	first, second, third := r.loginTo(1, "192.0.2.1:7400"), r.loginTo(2, "192.0.2.2:7400"), r.loginTo(3, "192.0.2.2:7400")
	fourth := r.loginTo(4, "192.0.2.4:7400")
	for _, c := range []struct {
		args   string
		code   int
		says   string
		ending []*join.Membership
	}{
		{"192.0.2.9", 1, `not logged in to 192\.0\.2\.9`, nil},
		{
			"", 0, `cluster 0000000000000004 at 192\.0\.2\.4:7400 \(client ws1\): removed .*\nThe current cluster is now 192\.0\.2\.2:7400`,
			[]*join.Membership{fourth},
		},
		{"0000000000000001", 0, `cluster 0000000000000001 .*\nThe current cluster is now 192\.0\.2\.2:7400`, []*join.Membership{first}},
		{"192.0.2.2", 0, `^(Logged out of cluster 000000000000000[23] .*\n){2}$`, []*join.Membership{second, third}},
		{"", 1, `no cluster is configured`, nil},
	} {
		code, out, errOut := r.run(append([]string{"logout"}, strings.Fields(c.args)...)...)
		if code != c.code || !regexp.MustCompile(c.says).MatchString(out+errOut) {
			t.Errorf("logout %s: exit %d\n%s%s", c.args, code, out, errOut)
		}
		for _, m := range c.ending {
			if _, err := os.Stat(m.Path()); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("logout %s: a certificate is there: %v", c.args, err)
			}
		}
	}
}

// TestCurrent checks that dfs current names the selected cluster and the reason.
func TestCurrent(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct{ args, says string }{
		{"", `at 127\.0\.0\.1:7400\nWhy +'dfs mini' or 'dfs local up' has started it\nLogin +none: connections are not encrypted`},
		{"--masters 192.0.2.1", `at 192\.0\.2\.1:7400\nWhy +it is set by --masters\nLogin +client ws1 of cluster 0000000000000001, until `},
		{"--masters x", `at x:7400\n(.*\n)+Others +at 192\.0\.2\.1:7400: client ws1 of cluster 0000000000000001\n`},
		{"--json --masters x", `"source":"--masters","why":"--masters names it"`},
	} {
		if c.args == "--masters 192.0.2.1" {
			r.loginTo(1, "192.0.2.1:7400")
		}
		if out := r.ok(append([]string{"current"}, strings.Fields(c.args)...)...); !regexp.MustCompile(c.says).MatchString(out) {
			t.Errorf("current %s:\n%s", c.args, out)
		}
	}
	if out := r.ok("current"); !strings.Contains(out, "you last logged in to this cluster") {
		t.Errorf("after a login:\n%s", out)
	}
}

// TestTokenNotUsedUp: login requests no certificate that it could not store. Nothing listens at the
// address, so a request would produce a different error.
func TestTokenNotUsedUp(t *testing.T) {
	r := newRig(t)
	file := r.local("file", "")
	ca := must(auth.NewCA(1, time.Now()))
	for role, line := range map[auth.Role]string{
		auth.Client:      "login 127.0.0.1:1 TOKEN",
		auth.Chunkserver: "join --config-dir " + filepath.Join(file, "etc") + " --data-dir " + filepath.Join(r.dir, "var") + " 127.0.0.1:1 TOKEN",
	} {
		r.env.ConfigDir = filepath.Join(file, "config")
		token := auth.NewToken(role, ca.KeyHash(), time.Now().Add(time.Hour))
		code, _, errOut := r.run(strings.Fields(strings.Replace(line, "TOKEN", token.String(), 1))...)
		if code != 1 || !strings.Contains(errOut, "not a directory") {
			t.Errorf("%s: exit %d\n%s", line, code, errOut)
		}
	}
}

// TestInterruptedLogin: the pending key remains until the login is fully stored, so the same token
// works for a retry.
func TestInterruptedLogin(t *testing.T) {
	r := newRig(t)
	if _, err := join.KeptKey(r.env.PendingKeyFile()); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(r.env.CurrentFile()), os.MkdirAll(filepath.Join(r.env.CurrentFile(), "x"), 0o700)); err != nil {
		t.Fatal(err)
	}
	ca := must(auth.NewCA(1, time.Now()))
	m := &join.Membership{
		Masters: []string{"192.0.2.1:7400"},
		Holder:  must(ca.Admit(auth.Identity{Cluster: 1, Role: auth.Client, ID: "ws1", Admission: 1}, time.Now(), time.Hour)),
	}
	if err := r.env.SaveLogin(m); err == nil {
		t.Fatal("the current cluster is noted in a directory")
	}
	if _, err := os.Stat(r.env.PendingKeyFile()); err != nil {
		t.Error(err)
	}
}

// TestSecondClusterAtOneAddress: successive trial clusters at one address need no manual cleanup.
func TestSecondClusterAtOneAddress(t *testing.T) {
	w := newWorld(t)
	for _, name := range []string{"first", "second"} {
		dir := filepath.Join(w.dir, name)
		t.Cleanup(func() { w.dfs("local", "down", "--dir", dir) })
		w.ok("local", "up", "--encrypted", "--chunkservers", "1", "--dir", dir)
		w.ok("ls", "/")
		w.ok("local", "down", "--dir", dir)
	}
	m := w.startMini()
	w.ok("ls", "/")
	m.interrupt(t)
}
