package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/onclient/health"
	"dfs/internal/wording"
)

const ok = http.StatusOK

func TestHealthyCluster(t *testing.T) {
	v := browseAs(t, monitored(busyCluster(100)), nil, 1000)
	v.get("/").is(ok, "OK · Overview", "ann Sign out", "OK The cluster is healthy", "100 of 100 chunkservers, 0 chunks under-replicated, 70 % full",
		"Healthy masters 3 of 3", "31 minutes old", "100 TiB free of 333 TiB usable at 3 replicas",
		"Raw: 300 TiB free of 1 PiB", "grown by 120 GiB a day in the last 7 days", "full in 7 years",
		"1.7 GiB/s", "15 minutes ago", "8,120/s", "3.1 ms", "10.0.0.8:7410 live", "10.0.0.10:7410 live", "All 100 chunkservers").lacks("What to do next")
	v.get("/?last=hour").is(ok, "60 minutes ago")
	v.get("/servers").is(ok, "10.0.0.1:7400 leader node1", "10.0.0.2:7400 follower", "10.0.0.107:7410 live").lacks("rebalance")
	v.get("/activity").is(ok, "No repair, drain or rebalance", "train-07 5,100/s 1.2 GiB/s 0 B/s", "no space 0.4/s 1,312")
	v.Key, v.Path, v.ReadOnly = "", "/a", true
	v.get("/").is(ok, "ann · limited to /a, read-only").lacks("Sign out")
}

func TestOverviewNamesHistory(t *testing.T) {
	m := busyCluster(3)
	browseAs(t, monitored(m), nil, 1000).get("/").is(ok, "healthy").lacks("History")
	m.report.Snapshots = &client.SnapshotReport{History: &client.HistoryReport{Snapshots: 30, Retained: 2 * gib}}
	browseAs(t, monitored(m), nil, 1000).get("/").is(ok, "healthy", "History keeps up to 2 GiB")
}

func TestTrouble(t *testing.T) {
	m := busyCluster(5).inTrouble()
	v := browseAs(t, monitored(m), nil, 1000)
	page := v.get("/").is(ok, "Warning 1 chunkserver dead (10.0.0.12:7410); 1 chunkserver nearly full (10.0.0.10:7410); and 1 more",
		"All data is readable", "Repair will finish in about 6 minutes",
		"systemctl restart dfs-chunkserver", "dfs admin forget 10.0.0.12:7410",
		"10.0.0.12:7410 dead, no heartbeat for 12 minutes", "10.0.0.10:7410 nearly full 88 %", "10.0.0.11:7410 draining: 41,208 left", "10.0.0.8:7410 live")
	servers := page.links("/servers/")
	v.get(servers[0]).is(ok, "Chunkserver 10.0.0.12:7410 dead", "dfs admin forget 10.0.0.12:7410", "unknown")
	v.get(servers[2]).is(ok, "/var/lib/dfs/chunks healthy 70 % 3 TiB 2 ms", "dfs admin drain --cancel 10.0.0.11:7410", "142,310", "expires in 20 days", "468 MiB/s")
	masters := v.get("/servers").is(ok, "Disk usage ranges from 70 % to 88 %", "dfs admin rebalance --plan").links("/master/")
	v.get(masters[0]).is(ok, "Master 10.0.0.1:7400 leader", "dfs admin masters lead", "8,120/s")
	v.get(masters[1]).is(ok, "follower", "dfs admin masters lead "+m.masters[1].ID)
	v.get("/servers/99").is(http.StatusNotFound)
	v.get("/servers/master/99").is(http.StatusNotFound)
	v.get("/activity").is(ok, "1,204 chunks, 70.3 GiB to copy: done in about 6 minutes", "Draining 10.0.0.11:7410",
		"done in about 3 hours", "10.0.0.8:7410 10.0.0.9:7410 64 MiB")

	m.report.Missing, m.masters[2].Silent, m.masters[2].Name = 3, time.Minute, "<i>\u202e"
	v.d.monitor.poll(t.Context())
	page = v.get("/").is(ok, "Critical 3 chunks cannot be read; 1 chunkserver dead (10.0.0.12:7410); and 3 more").lacks("All data is readable",
		"Repair will finish", "<i>", "\u202e")
	for _, p := range health.Judge(&m.report, m.masters, time.Now()).Problems {
		page.is(ok, "What to do next", wording.Capital(text(p.What)), p.Advice[0].Command)
	}
}

// TestNoFalseReassurance checks that the pages claim nothing good that the report does not support.
func TestNoFalseReassurance(t *testing.T) {
	m := busyCluster(5).inTrouble()
	v := browseAs(t, monitored(m), nil, 1000)
	get := func(target string) answer { v.d.monitor.poll(t.Context()); return v.get(target) }
	m.report.RepairsScanned = false
	get("/").is(ok, "Replicas are being counted").lacks("All data is readable")
	failed := busyCluster(5)
	failed.report.RepairsScanned, failed.report.Servers[0].FailedDisks = false, 1
	browseAs(t, monitored(failed), nil, 1000).get("/").is(ok, "Replicas are being counted")

	m.report.RepairsScanned, m.report.Moves, m.report.Servers[3].ChunksLeft = true, client.Moves{}, -1
	get("/activity").is(ok, "1,204 chunks: no replica can be copied at present", "Draining").lacks("done in")
	m.report.Moves.Repair, m.report.Servers[0].ReadOnly = gib, true
	get("/activity").is(ok, "1 GiB to copy: no estimate, because too few chunkservers").lacks("done in")
	get("/").is(ok).lacks("Repair will finish")

	m.masters[1].Addr, m.masters[1].Silent = "127.0.0.1:7401", -1
	get("/servers/master/"+m.masters[1].ID).is(ok, "dfs local status").lacks("journalctl")
}

// TestEarlierRelease covers a master that reports no metrics, and a cluster without chunkservers.
func TestEarlierRelease(t *testing.T) {
	v := browseAs(t, monitored(&fakeMaster{}), nil, 1000)
	v.get("/").is(ok, "Critical", "Throughput unknown", "No chunkserver has joined yet")
	v.get("/activity").is(ok)
}

// TestMonitor checks that page views put no load on the master, and do not block while it is
// unavailable.
func TestMonitor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := busyCluster(3)
		silence := func(on bool) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.silent = on
		}
		silence(true)
		v := browseAs(t, newFrontEnd(m), nil, 1000)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go v.d.Run(ctx)
		v.get("/").is(ok, "Unknown No master is responding", "no cluster report since it started", "systemctl status dfs-master")
		v.get("/activity").is(ok, "No master is responding")
		v.get("/servers/1").is(http.StatusServiceUnavailable, "No master is responding")

		silence(false)
		synctest.Sleep(2*time.Hour - pollLate)
		asked := m.asked
		for range 20 {
			v.get("/").is(ok, "3 of 3 chunkservers").lacks("stale")
		}
		if kept := len(v.d.monitor.last.Load().history); m.asked != asked || kept != 721 {
			t.Errorf("pages have asked %d times, and %d samples are kept", m.asked-asked, kept)
		}

		silence(true)
		time.Sleep(9 * time.Second) // the poll is still outstanding
		before := time.Now()
		v.get("/").is(ok, "Unknown No master is responding", "9 seconds old", "10.0.0.8:7410").lacks("All data is readable")
		v.get("/servers").is(ok, "No master is responding", "9 seconds old")
		if waited := time.Since(before); waited > 0 {
			t.Errorf("pages have waited for %v", waited)
		}
		silence(false)
		time.Sleep(2 * pollEvery)
		v.get("/").is(ok).lacks("Unknown")
	})
}

func TestRoutes(t *testing.T) {
	v := browseAs(t, monitored(busyCluster(3)), nil, 1000)
	for _, r := range Routes() {
		if a := v.do(http.MethodPut, strings.ReplaceAll(r.Pattern, "*", "x"), nil).is(http.StatusMethodNotAllowed); !strings.Contains(a.Header().Get("Allow"), r.Method) {
			t.Errorf("%v allows %q", r, a.Header().Get("Allow"))
		}
	}
	v.do(http.MethodHead, "/", nil).is(ok)
	for _, target := range []string{"/activity/x", "/filesx", "//servers", "/x/../servers"} {
		v.get(target).is(http.StatusNotFound)
	}
	for _, target := range []string{"/files/..", "/files/a/%2e%2e/b", "/download/a%2Fb", "/usage/.", "/files/a%00", "/files/" + strings.Repeat("x", 256)} {
		v.get(target).is(http.StatusBadRequest)
	}
}

func TestSignIn(t *testing.T) {
	d := monitored(busyCluster(3))
	refuse := func(r *http.Request, status int) answer {
		w := httptest.NewRecorder()
		d.Refuse(w, WithBase(r, url.URL{Path: "/a b"}), status, "it is <wrong>")
		return answer{w, t}.is(status, "It is <wrong>.").lacks("1.2.3", "10.0.0.", "Overview")
	}
	posted := httptest.NewRequest(http.MethodPost, "/in", nil)
	posted.PostForm = url.Values{"next": {"/servers"}}
	for r, next := range map[*http.Request]string{
		httptest.NewRequest(http.MethodGet, "/files/a%20b?after=c", nil): "/files/a%20b?after=c",
		httptest.NewRequest(http.MethodGet, "/in", nil):                  "/",
		httptest.NewRequest(http.MethodPost, "/upload/a", nil):           "/",
		posted: "/servers",
	} {
		if page := refuse(r, http.StatusUnauthorized).is(http.StatusUnauthorized, "dfs web",
			"Key Secret"); !strings.Contains(page.Body.String(), `name="next" value="`+next+`"`) {
			t.Errorf("%s %s does not lead on to %s", r.Method, r.URL, next)
		}
	}
	refuse(posted, http.StatusServiceUnavailable).is(http.StatusServiceUnavailable, "The cluster is unavailable", "dfs admin health")
}

func TestAssets(t *testing.T) {
	v := browseAs(t, monitored(busyCluster(5).inTrouble()), nil, 1000)
	get := func(target string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		v.d.Assets.ServeHTTP(w, httptest.NewRequest(http.MethodGet, strings.TrimPrefix(target, prefix), nil))
		return w
	}
	var types []string
	for _, link := range v.get("/").links("/static/") {
		w := get(link)
		if types = append(types, w.Header().Get("Content-Type")); w.Code != ok || !strings.Contains(w.Header().Get("Cache-Control"), "immutable") {
			t.Errorf("%s: %d %v", link, w.Code, w.Header())
		}
	}
	if want := []string{"image/svg+xml", "text/css; charset=utf-8", "text/javascript; charset=utf-8", "image/svg+xml"}; !slices.Equal(types, want) {
		t.Errorf("the page has %q", types)
	}
	if w := get("/static/page.js?v=other"); w.Header().Get("Cache-Control") != "no-cache" {
		t.Errorf("what another release has asked for is kept: %v", w.Header())
	}
	for _, target := range []string{"/static/", "/static/../pages/frame.html"} {
		if w := get(target); w.Code != http.StatusNotFound {
			t.Errorf("%s: %d", target, w.Code)
		}
	}
}

// BenchmarkPages renders pages for 100 chunkservers with an hour of history.
func BenchmarkPages(b *testing.B) {
	d := monitored(busyCluster(100).inTrouble())
	v := browseAs(b, d, nil, 1000)
	for name, target := range map[string]string{
		"overview": "/", "hour": "/?last=hour", "servers": "/servers",
		"chunkserver": "/servers/" + client.ServerID(100).String(),
	} {
		b.Run(name, func(b *testing.B) {
			d.monitor.poll(b.Context())
			for b.Loop() {
				if a := v.get(target); a.Code != ok {
					b.Fatal(a.words())
				}
			}
		})
	}
}
