package main

import (
	"net"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// TestExpelNames: expel lists the members that joined with the expelled member's tokens, and the
// commands to expel them.
func TestExpelNames(t *testing.T) {
	r := newRig(t)
	since := r.now.Add(-time.Hour)
	r.staged.members = []client.Member{
		{Role: "admin", Name: "backdoor", Since: since, AdmittedBy: "admin eve"},
		{Role: "admin", Name: "eve", Since: since, AdmittedBy: "master"},
		{Role: "admin", Name: "old", Since: since},
		{Role: "client", Name: "gone", Since: since, Expelled: true, AdmittedBy: "admin eve"},
		{Role: "client", Name: "ws1", Since: since, AdmittedBy: "admin eve"},
		{Role: "client", Name: "ws2", Since: since, AdmittedBy: "admin ann"},
	}
	code, out, errOut := r.run("admin", "expel", "admin", "eve")
	at := since.In(r.env.Zone).Format(time.DateTime)
	want := `Expelled admin eve
Members that joined with its tokens still have access. To expel them too, run:
  dfs admin expel admin backdoor  # since ` + at + `
  dfs admin expel client ws1  # since ` + at + `
The master does not know who issued the token of 1 other member; see 'dfs admin members'
`
	if code != 0 || out != want || errOut != "" {
		t.Errorf("exit %d\n%s%swant\n%s", code, out, errOut, want)
	}
}

// TestTokenInUse: a token for an existing member's name comes with a warning that a login with it
// ends that member's access.
func TestTokenInUse(t *testing.T) {
	r := newRig(t)
	r.staged.members = []client.Member{{Role: "client", Name: "ws1"}, {Role: "client", Name: "ws2", Expelled: true}, {Role: "admin", Name: "ws3"}}
	for name, warns := range map[string]bool{"ws1": true, "ws2": false, "ws3": false} {
		code, out, errOut := r.run("admin", "token", "client", name, "--for", "7d")
		if want := "dfs1-client-" + name + "-168h0m0s-1\n"; code != 0 || !strings.HasPrefix(out, "dfs login ") || !strings.HasSuffix(out, want) {
			t.Errorf("exit %d, %q: want one line with %q", code, out, want)
		}
		if strings.Contains(errOut, "loses access") != warns {
			t.Errorf("%s: %q", name, errOut)
		}
	}
	for _, args := range [][]string{{"client", "ws1", "--for", "soon"}, {}, {"guest", "ws1"}, {"client"}} {
		if code, _, errOut := r.run(append([]string{"admin", "token"}, args...)...); code != cli.ExitVerbUsage ||
			!strings.Contains(errOut, "Usage: dfs admin token") {
			t.Errorf("%q: exit %d, %s", args, code, errOut)
		}
	}
}

// TestTokenOfAMasterWithoutAnAddress: the command has this machine's address, or says that it lacks
// one.
func TestTokenOfAMasterWithoutAnAddress(t *testing.T) {
	r := newRig(t)
	r.staged.masters = []client.MasterInfo{{Addr: "localhost:7400", Leads: true}}
	_, out, errOut := r.run("admin", "token", "chunkserver")
	if host := strings.Fields(out)[2]; !net.ParseIP(host).IsGlobalUnicast() && !strings.Contains(errOut, "Replace "+host) {
		t.Errorf("%s%s", out, errOut)
	}
}

// TestMembersNamesServers: the list shows each chunkserver's address, since an id means little to
// an operator.
func TestMembersNamesServers(t *testing.T) {
	r := newRig(t)
	r.staged.report = healthy(r.now, 1)
	r.staged.report.Servers[0].LastHeartbeat = time.Minute
	r.staged.members = []client.Member{
		{Role: "chunkserver", Name: r.staged.report.Servers[0].Server.String(), Since: r.now},
		{Role: "client", Name: "ws1", Since: r.now, AdmittedBy: "admin ann"},
	}
	_, out, _ := r.run("admin", "members")
	if contact := r.now.Add(-time.Minute).In(r.env.Zone).Format(time.DateTime); !strings.Contains(out, "at s1, last contact "+contact+"\n") ||
		!strings.Contains(out, "admitted by admin ann\n") {
		t.Error(out)
	}
	if _, out, _ = r.run("admin", "members", "--json"); !strings.Contains(out, `"address":"s1"`) || !strings.Contains(out, `"admitted_by":"admin ann"`) {
		t.Error(out)
	}
}

// TestTokensOfClients: a token carries the user and access limits that the command line gave.
func TestTokensOfClients(t *testing.T) {
	r := newRig(t)
	for flags, want := range map[string]string{
		"--uids 1000-1999":                        "users 1000 to 1999",
		"--uids 1000-1999 --gids 1000-1999,100":   "users 1000 to 1999 in groups 1000-1999,100",
		"--uids 1000-1999 --gids 1-4294967295":    "users 1000 to 1999 in any group",
		"--gids 100":                              "everybody but root in groups 100",
		"--read-only":                             "everybody but root, to read only",
		"--root --read-only":                      "everybody, to read only",
		"--uids 1000-1999 --gids 100 --read-only": "users 1000 to 1999 in groups 100, to read only",
		"--root --path /backups//ws1/":            `everybody, below "/backups/ws1"`,
		"--gateway":                               "everybody but root, as a gateway",
		"--path backups":                          "",
		"--path=":                                 "",
		"--path /a/../b":                          "",
		"--root --gids 100":                       "",
		"--gids 0":                                "",
		"--gids staff":                            "",
		"--joins 2 --read-only":                   "",
		"--provisioner --root --path /k8s":        `everybody, below "/k8s"`,
		"--provisioner --root":                    "",
		"--provisioner --path /k8s":               "",
		"--provisioner --root --path /":           "",
	} {
		args := append([]string{"admin", "token"}, strings.Fields(flags)...)
		code, out, errOut := r.run(append(args, "client", "ws1")...)
		if want == "" {
			if code == 0 || errOut == "" {
				t.Errorf("%s is taken: %s", flags, out)
			}
		} else if code != 0 || !strings.Contains(out, "dfs1-client-ws1-"+want+"-24h") {
			t.Errorf("%s: exit %d, %s%s, want %s", flags, code, out, errOut, want)
		}
	}
}
