package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// The gateway had no access log and no request metrics, and did not log failed sign-ins.
func TestAccessLogAndMetrics(t *testing.T) {
	t.Parallel()
	r, ctx := newRig(t, false), t.Context()
	var said bytes.Buffer
	file := filepath.Join(t.TempDir(), "access.log")
	r.serve(Config{Cluster: r.dialFrom(t.TempDir()), AccessLog: file, Logger: hclog.New(&hclog.LoggerOptions{Output: &said, Level: hclog.Debug})})
	key := r.key(r.admin.As(client.Caller{UID: bob, GID: bob}), client.KeyOptions{})
	token := r.signIn(keyForm(key)).Value
	const odd = "/a%0Atime=forged%09%22%1B%FF"
	r.writes(odd, password(key), header("X-Forwarded-For", "192.0.2.1"))
	r.reads(odd, query("delegation="+token))
	r.want(http.StatusOK, "PUT", "/webhdfs/v1"+odd+"?op=RENAME&destination=/b", password(key))
	r.want(http.StatusBadRequest, "GET", "/webhdfs/v1/b%3Fop=OPEN&Delegation="+token)
	r.want(http.StatusBadRequest, "GET", "/webhdfs/v1/b?op="+token)
	r.reads("/b", password(client.Proof{ID: key.ID, Secret: strings.Repeat("A", len(key.Secret))}))
	r.reads("/b", password(client.Proof{ID: key.Secret, Secret: key.ID}))
	r.want(http.StatusUnauthorized, "POST", "/in", form(url.Values{"key": {key.Secret}, "secret": {key.ID}}))
	r.must(errors.Join(r.admin.WriteFile(ctx, "/large", nil, 0o644), r.admin.Truncate(ctx, "/large", 1<<30)))
	cut, err := r.send(ctx, "GET", "/webhdfs/v1/large?op=OPEN&data=true&user.name=ann")
	r.must(err)
	r.must(cut.Body.Close())
	r.awaitTransfers(0)
	r.must(r.g.Close()) // It waits for the requests and the log.

	text, err := os.ReadFile(file)
	r.must(err)
	by, logged := "user=bob\tkey="+key.ID, `"`+odd+`"`
	wanted := []string{
		by + "\tmethod=POST\top=/in\tpath=/in\tstatus=303\t",
		by + "\tmethod=PUT\top=CREATE\tpath=" + logged + "\tstatus=201\treceived=3\tsent=0\tseconds=[0-9.]+\tforwarded_for=192.0.2.1$",
		by + "\tmethod=GET\top=OPEN\tpath=" + logged + "\tstatus=200\treceived=0\tsent=3\tseconds=[0-9.]+$",
		by + "\tmethod=PUT\top=RENAME\t.*\tdst=/b$",
		`.*op=unknown\tpath="/b\?op=OPEN&Delegation=REDACTED"\tstatus=400`,
		".*op=unknown\tpath=/b\tstatus=400",
		"user=null\tkey=" + key.ID + "\tmethod=GET\top=OPEN\tpath=/b\tstatus=401",
		"user=null\tkey=null\tmethod=GET\top=OPEN\tpath=/b\tstatus=401",
		"user=null\tkey=null\tmethod=POST\top=/in\tpath=/in\tstatus=401",
		"user=ann\tkey=null\t.*path=/large\tstatus=200\t.*\taborted=true$",
	}
	for _, want := range wanted {
		if !regexp.MustCompile("(?m)^time=\\S+\tip=127.0.0.1\t" + want).Match(text) {
			t.Errorf("no line matches %q", want)
		}
	}
	if all := string(text) + said.String(); bytes.Count(text, []byte("\n")) != len(wanted) || t.Failed() ||
		strings.Contains(all, key.Secret) || strings.Contains(all, client.TokenProof(token).Secret) {
		t.Errorf("the logs have a wrong line, or a secret:\n%s", all)
	}

	m, counted := r.g.Metrics(), map[string]int64{}
	for _, c := range m.Requests {
		counted[c.Op+" "+c.Code] = c.Count()
	}
	if got, want := fmt.Sprint(counted), "map[/in 303:1 /in 401:1 CREATE 201:1 OPEN 200:1 OPEN 401:2 OPEN aborted:1 RENAME 200:1 unknown 400:2]"; got != want {
		t.Errorf("counted %s, want %s", got, want)
	}
	if want := (UserUsage{"bob", key.ID, Usage{3, int64(len(`new{"boolean":true}`)), 3}}); !slices.Contains(m.Users, want) || m.FailedSignIns != 3 {
		t.Errorf("%d failed sign-ins, and the usage %v, want %v among it", m.FailedSignIns, m.Users, want)
	}
	if !strings.Contains(said.String(), "[WARN]  authentication failed: count=1 last_from=127.0.0.1:") {
		t.Errorf("no warning in: %s", &said)
	}
}

func TestFailedSignInsAreRateLimited(t *testing.T) {
	var said bytes.Buffer
	f := failedSignIns{log: hclog.New(&hclog.LoggerOptions{Output: &said})}
	for i := range 200 {
		f.failed(signInFailure{from: fmt.Sprint("host", i)})
	}
	for minutes := range time.Duration(3) {
		f.warn(time.Now().Add(minutes * warnEvery))
	}
	if lines := slices.Collect(strings.Lines(said.String())); len(lines) != 2 || !strings.Contains(lines[1], "count=199 last_from=host199") {
		t.Errorf("the warnings are %q", lines)
	}
}

// A disk that hangs delays no request, and the log says how many lines it lacks.
func TestAccessLogDropsLines(t *testing.T) {
	file := filepath.Join(t.TempDir(), "access.log")
	l, err := openAccessLog(file, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	for range queuedLines + 7 {
		l.add(&exchange{request: httptest.NewRequest("GET", "/", nil)}, 0)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	l.run(ended)
	if text, _ := os.ReadFile(file); bytes.Count(text, []byte("\tstatus=")) != queuedLines || !bytes.Contains(text, []byte("\tmissing=7\n")) {
		t.Errorf("the log ends with %q", text[max(0, len(text)-300):])
	}
}

func TestLoadByUser(t *testing.T) {
	now := time.Now()
	g := &Gateway{traffic: newTraffic(now), scheduler: frontend.NewScheduler()}
	stream := g.traffic.charge("ann", "K")
	for i := range 2 * maxAccounts {
		g.traffic.finish(&exchange{account: g.traffic.charge("bob", fmt.Sprint(i))}, 0)
	}
	g.traffic.sample(now.Add(time.Second))
	if users := g.load().Users; len(users) != maxAccounts+1 || users[0] != (frontend.UserLoad{User: otherUsers, Requests: maxAccounts + 1}) {
		t.Errorf("%d accounts, and the busiest is %+v", len(users), users[0])
	}
	g.traffic.sample(now.Add(2 * time.Second)) // All are idle, but the stream is still open.
	stream.sent.Add(1000)
	g.traffic.sample(now.Add(4 * time.Second))
	if users := g.load().Users; !slices.Equal(users, []frontend.UserLoad{{User: "ann", Key: "K", Sent: 500}}) {
		t.Errorf("the load is %+v", users)
	}
	if m := g.Metrics(); len(m.Users) != maxAccounts/2 || m.Total != (Usage{2*maxAccounts + 1, 1000, 0}) {
		t.Errorf("%d accounts are left, and the total is %+v", len(m.Users), m.Total)
	}
}
