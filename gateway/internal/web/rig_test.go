package web

import (
	"context"
	"fmt"
	"html"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/accounts"
)

// prefix is the path prefix of a reverse proxy.
const prefix = "/a%20b"

func newFrontEnd(cluster reporter) *FrontEnd {
	d := New(Config{Version: "1.2.3", Names: accounts.New(accounts.Table{
		Users: map[string]uint32{"ann": 1000, "bob": 1001}, Groups: map[string]uint32{"staff": 1000, "crew": 1001},
	})})
	d.monitor.cluster = cluster
	return d
}

// browser makes requests as one user.
type browser struct {
	t   testing.TB
	d   *FrontEnd
	ctx context.Context
	frontend.Principal
}

func browseAs(t testing.TB, d *FrontEnd, tree *client.Client, uid uint32) *browser {
	v := &browser{t, d, context.Background(), frontend.Principal{
		User: client.Caller{UID: uid, GID: uid}, Scope: fmt.Sprint(uid), Key: "KEY", Path: "/",
		Base: url.URL{Scheme: "https", Host: "gw", Path: "/a b"}, Scheduler: frontend.NewScheduler(),
	}}
	if tree != nil {
		v.FS = tree.As(v.User)
	}
	return v
}

// answer is a recorded response.
type answer struct {
	*httptest.ResponseRecorder
	t testing.TB
}

// do makes a request. header holds alternating names and values.
func (v *browser) do(method, target string, body io.Reader, header ...string) answer {
	r := httptest.NewRequestWithContext(v.ctx, method, strings.TrimPrefix(target, prefix), body)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	v.d.Serve(w, r, &v.Principal)
	return answer{w, v.t}
}

func (v *browser) get(target string, header ...string) answer {
	return v.do(http.MethodGet, target, nil, header...)
}

var (
	inlineTags = regexp.MustCompile(`</?(span|bdi|b|a)\b[^>]*>`)
	otherTags  = regexp.MustCompile(`<[^>]*>`)
	addresses  = regexp.MustCompile(`(?:href|src|action)="([^"]*)"`)
)

// words returns the text of a page.
func (a answer) words() string {
	plain := otherTags.ReplaceAllString(inlineTags.ReplaceAllString(a.Body.String(), ""), " ")
	return html.UnescapeString(strings.Join(strings.Fields(plain), " "))
}

// links returns the URLs in a page that contain a substring.
func (a answer) links(part string) (all []string) {
	for _, m := range addresses.FindAllStringSubmatch(a.Body.String(), -1) {
		if strings.Contains(m[1], part) {
			all = append(all, html.UnescapeString(m[1]))
		}
	}
	return all
}

// is checks the status, and that the page has the words in that order. All links must have the
// proxy's prefix.
func (a answer) is(status int, words ...string) answer {
	a.t.Helper()
	rest := a.words()
	if a.Code != status {
		a.t.Fatalf("status %d, want %d: %.600s", a.Code, status, rest)
	}
	for _, w := range words {
		var found bool
		if _, rest, found = strings.Cut(rest, w); !found {
			a.t.Fatalf("no %q at its place in: %.3000s", w, a.words())
		}
	}
	for _, link := range append(a.links(""), a.Header().Values("Location")...) {
		if !strings.HasPrefix(link, prefix+"/") && !strings.HasPrefix(link, "?") && link != "#main" {
			a.t.Errorf("the link %q goes past the proxy", link)
		}
	}
	return a
}

// lacks checks that a page's HTML contains none of the strings.
func (a answer) lacks(pieces ...string) answer {
	a.t.Helper()
	for _, p := range pieces {
		if strings.Contains(a.Body.String(), p) {
			a.t.Errorf("%q is in: %.3000s", p, a.words())
		}
	}
	return a
}

// fakeMaster gives a report that a test has made.
type fakeMaster struct {
	mu      sync.Mutex
	report  client.ClusterReport
	masters []client.MasterInfo
	silent  bool
	asked   int
	probed  map[string]bool // the masters that answer a probe, by address; true for the leader
}

func (m *fakeMaster) ClusterReport(ctx context.Context) (*client.ClusterReport, error) {
	m.mu.Lock()
	r, silent := m.report, m.silent
	m.asked++
	m.mu.Unlock()
	if silent {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &r, nil
}

func (m *fakeMaster) Masters(context.Context) ([]client.MasterInfo, error) { return m.masters, nil }

func (m *fakeMaster) ProbeMaster(ctx context.Context, addr string) (bool, error) {
	m.mu.Lock()
	leads, answers := m.probed[addr]
	m.mu.Unlock()
	if !answers {
		<-ctx.Done()
	}
	return leads, ctx.Err()
}

func (m *fakeMaster) MasterAddrs() []string { return []string{"10.0.0.1:7400"} }

const (
	mib = 1 << 20
	gib = 1 << 30
	tib = 1 << 40
)

// busyCluster returns the master of a busy, healthy cluster.
func busyCluster(servers int) *fakeMaster {
	now, n := time.Now(), int64(servers)
	m := &fakeMaster{report: client.ClusterReport{
		ClusterID: 0x7c5db0dcbf34f37b, RepairsScanned: true, RepairsCounted: true, MinReplicas: 2,
		Totals:    client.FSStats{Used: n * 7 * tib, Free: n * 3 * tib, Inodes: 2_481_907, Chunks: 241_311, DataBytes: n * 7 * tib / 3},
		Backup:    &client.BackupReport{Made: now.Add(-31 * time.Minute), Dir: "/backups"},
		UsedByDay: []client.DayUsed{{At: now.Add(-7 * 24 * time.Hour), Used: n*7*tib - 7*120*gib}, {At: now, Used: n * 7 * tib}},
		Load: &client.ClusterLoad{
			Load:  client.Load{Read: 1500 * mib, Written: 280 * mib, SmallWrite: client.Times{Median: 3100 * time.Microsecond, P99: 19 * time.Millisecond}},
			Looks: 6930, Changes: 1190,
			Clients: []client.ClientLoad{{Name: "train-07", Calls: 5100, Read: 1200 * mib}, {Name: "ingest", Calls: 2.5, Written: 280 * mib}},
			Refused: []client.Refusal{{Reason: "no_space", PerSecond: 0.4, Total: 1312}},
		},
	}}
	m.report.Disks = map[client.ServerID][]client.DiskReport{}
	for i := range servers {
		m.report.Servers = append(m.report.Servers, client.ServerReport{
			Server: client.ServerID(i + 1), Addr: fmt.Sprintf("10.0.0.%d:7410", i+8), Rack: fmt.Sprint("r", i%3+1), State: "live", Software: "1.2.3",
			Used: 7 * tib, Free: 3 * tib, Chunks: 142_310, Load: &client.Load{Read: 300 * mib, Written: 168 * mib},
			CertificateEnds: now.Add(20*24*time.Hour + time.Hour),
		})
		m.report.Disks[client.ServerID(i+1)] = []client.DiskReport{{Dir: "/var/lib/dfs/chunks", Used: 7 * tib, Free: 3 * tib, Takes: 2 * time.Millisecond}}
	}
	for i := range 3 {
		m.masters = append(m.masters, client.MasterInfo{
			ID: client.ServerID(i + 1).String(), Name: fmt.Sprint("node", i+1), Addr: fmt.Sprintf("10.0.0.%d:7400", i+1),
			Software: "1.2.3", Leads: i == 0, Votes: true,
		})
	}
	return m
}

// inTrouble has one chunkserver of five die, one fill up, and one be drained.
func (m *fakeMaster) inTrouble() *fakeMaster {
	r := &m.report
	r.Servers[4].State, r.Servers[4].LastHeartbeat, r.Servers[4].Load = "dead", 12*time.Minute, nil
	r.Servers[2].Used, r.Servers[2].Free = 88*tib/10+1, 12*tib/10
	r.Servers[3].Draining, r.Servers[3].ChunksLeft, r.Servers[3].BytesLeft = true, 41_208, 2*tib
	r.UnderReplicated, r.RepairsRunning, r.Load.Copied = 1204, 1, 200*mib
	r.Moves = client.Moves{
		Repair: 72_000 * mib, Drain: 2 * tib,
		Copies: []client.Copy{{Chunk: 0x3f2a92, Source: 1, Target: 2, Bytes: 64 * mib, Running: time.Second}},
	}
	return m
}

// monitored returns a front end that has monitored a master for an hour.
func monitored(m *fakeMaster) *FrontEnd {
	d := newFrontEnd(m)
	var history []sample
	for at := time.Now().Add(-historyLength); time.Since(at) > time.Second; at = at.Add(pollEvery) {
		s, x := sampleOf(&m.report, at), float64(len(history))
		for i := range s.metrics {
			for k := range s.metrics[i].values {
				s.metrics[i].values[k] *= float32(1 + math.Sin(x/float64(9+k))/5 + math.Sin(x*x)/25)
			}
		}
		history = append(history, s)
	}
	d.monitor.last.Store(&snapshot{history: history})
	d.monitor.poll(context.Background())
	close(d.monitor.firstPoll)
	return d
}
