package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// TestMonitoringExamples scrapes every kind of process of a real cluster. The alert rules, the
// dashboard and the reference may name only metrics that exist, and the reference must name all.
func TestMonitoringExamples(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	w.env = append(w.env, "DFS_MASTER_HTTP_LISTEN=127.0.0.1:0", "DFS_CHUNKSERVER_HTTP_LISTEN=127.0.0.1:0",
		"DFS_GATEWAY_HTTP_LISTEN=127.0.0.1:0", "DFS_GATEWAY_USER_METRICS=on")
	dir := filepath.Join(w.dir, "cluster")
	t.Cleanup(func() { w.dfs("local", "down", "--dir", dir) })
	var up struct {
		Gateway     string
		Certificate string `json:"gateway_certificate"`
	}
	out := w.ok("local", "up", "--encrypted", "--masters", "3", "--chunkservers", "3", "--dir", dir, "--json")
	if err := json.Unmarshal([]byte(out), &up); err != nil {
		t.Fatal(err)
	}
	nodes := w.cluster(dir)

	port := must((&net.ListenConfig{}).Listen(context.Background(), "tcp", "127.0.0.1:0"))
	targets := map[string]string{"mount": port.Addr().String()}
	if err := port.Close(); err != nil {
		t.Fatal(err)
	}
	mnt := w.mountPoint()
	w.ok("mount", "-d", "-o", "http_listen="+targets["mount"], nodes["master1"].Address, mnt)
	for name, n := range nodes {
		eventually(t, func() error {
			found := regexp.MustCompile(`"address":"([^"]+)"[^\n]*"http_listen"|"http_listen"[^\n]*"address":"([^"]+)"`).FindSubmatch(must(os.ReadFile(n.LogFile)))
			if found == nil {
				return fmt.Errorf("%s has not logged its http_listen address", name)
			}
			targets[name] = string(found[1]) + string(found[2])
			return nil
		})
	}
	scrape := func() string {
		var all strings.Builder
		for _, address := range targets {
			r := must(http.Get("http://" + address + "/metrics"))
			must(io.Copy(&all, r.Body))
			r.Body.Close()
		}
		return all.String()
	}
	expect := func(samples ...string) {
		t.Helper()
		eventually(t, func() error {
			text := scrape()
			for _, s := range samples {
				if !strings.Contains(text, "\ndfs_"+s) {
					return fmt.Errorf("no process exports dfs_%s", s)
				}
			}
			return nil
		})
	}

	// Some metrics appear only with the first event that they count.
	must(os.ReadDir(mnt))
	w.ok("admin", "backup", filepath.Join(w.dir, "backup"))
	w.useGateway(up.Gateway, up.Certificate)
	expect("master_masters 3\n", "master_masters_down 0\n", "master_chunkservers_writable 3\n", "master_min_replicas 2\n",
		"master_backup_scheduled 1\n", "master_backup_failed 0\n", "master_chunks_in_one_rack 0\n",
		"master_last_backup_timestamp_seconds", "clock_offset_seconds", "gateway_user_requests_total")
	exported := map[string]string{} // the type of each metric
	for _, m := range regexp.MustCompile(`# TYPE (dfs_\w+) (\w+)`).FindAllStringSubmatch(scrape(), -1) {
		exported[m[1]] = m[2]
	}
	checkQueries(t, exported)
	checkMetricsReference(t, exported)

	w.ok("admin", "safemode", "enter")
	expect("master_safe_mode 1\n", `master_health_finding{finding="manual-safe-mode"} 1`, `master_health_finding{finding="masters-away"} 0`)
	w.ok("admin", "safemode", "leave")

	w.ok("umount", mnt)
	delete(targets, "mount")
	for _, name := range []string{"master2", "chunkserver3"} {
		w.ok("local", "kill", name, "--dir", dir)
		delete(targets, name)
	}
	expect("master_masters_down 1\n", "master_chunkservers_writable 2\n",
		`master_health_finding{finding="masters-away"} 1`, `master_health_finding{finding="chunkservers-down"} 1`)
}

// useGateway sends a gateway one request with a new key.
func (w *world) useGateway(url, certificateFile string) {
	var key struct{ ID string }
	if err := json.Unmarshal([]byte(w.ok("--json", "key", "new")), &key); err != nil {
		w.t.Fatal(err)
	}
	token := strings.TrimSpace(w.ok("key", "token", key.ID))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: x509.NewCertPool()}, DisableKeepAlives: true}
	transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(must(os.ReadFile(certificateFile)))
	must((&http.Client{Transport: transport}).Get(url + "/webhdfs/v1/?op=LISTSTATUS&delegation=" + token)).Body.Close()
}

// checkQueries looks up every metric that the dashboard and the alert rules use.
func checkQueries(t *testing.T, exported map[string]string) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(must(os.ReadFile("../../monitoring/dashboard.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	queries := []string{string(must(os.ReadFile("../../monitoring/alerts.yml")))}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}
	if len(queries) < 2 {
		t.Error("the dashboard has no queries")
	}
	histogramSeries := regexp.MustCompile(`_(bucket|count|sum)$`)
	for _, query := range queries {
		uses := regexp.MustCompile(`(rate\(|increase\()?(dfs_\w+)`).FindAllStringSubmatch(query, -1)
		if len(uses) == 0 {
			t.Errorf("the query %q uses no metric of dfs", query)
		}
		for _, use := range uses {
			name, inRate := use[2], use[1] != ""
			kind := exported[name]
			if exported[histogramSeries.ReplaceAllString(name, "")] == "histogram" && kind == "" {
				kind = "counter"
			}
			if want := map[bool]string{true: "counter", false: "gauge"}[inRate]; kind != want {
				t.Errorf("a query uses %s as a %s, but its type is %q", name, want, kind)
			}
		}
	}
}

// checkMetricsReference compares the first column of the reference's tables with the exported
// metrics. A table's header has the prefix of its names.
func checkMetricsReference(t *testing.T, exported map[string]string) {
	documented, prefix := map[string]bool{}, ""
	for line := range strings.Lines(string(must(os.ReadFile("../../docs/reference/metrics.md")))) {
		cells := strings.Split(line, "|")
		if len(cells) < 3 {
			continue
		}
		for _, m := range regexp.MustCompile("`(\\w+)(…)?").FindAllStringSubmatch(cells[1], -1) {
			if m[2] != "" {
				prefix = m[1]
			} else {
				documented[prefix+m[1]] = true
			}
		}
	}
	for name := range exported {
		if !documented[name] {
			t.Errorf("docs/reference/metrics.md lacks %s", name)
		}
	}
	for name := range documented {
		if exported[name] == "" {
			t.Errorf("docs/reference/metrics.md has %s, which no process exports", name)
		}
	}
}
