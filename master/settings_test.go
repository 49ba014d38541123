package master

import (
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/conf"
	dfsv1 "dfs/proto/dfs/v1"
)

// set calls SetSettings, and returns the refusal.
func (w *world) set(pairs ...string) string {
	w.t.Helper()
	r := &dfsv1.SetSettingsRequest{}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		r.Values = append(r.Values, &dfsv1.SetSettingsRequest_Value{Name: name, Value: value})
	}
	reply, err := w.client.SetSettings(w.ctx(), r)
	if err != nil {
		w.t.Fatalf("set %v: %v", pairs, err)
	}
	return reply.GetRefusal()
}

// setting returns one entry of ListSettings.
func (w *world) setting(name string) *dfsv1.ListSettingsReply_Setting {
	w.t.Helper()
	reply, err := w.client.ListSettings(w.ctx(), &dfsv1.ListSettingsRequest{})
	if err != nil {
		w.t.Fatalf("settings: %v", err)
	}
	at := slices.IndexFunc(reply.GetSettings(), func(s *dfsv1.ListSettingsReply_Setting) bool { return s.GetName() == name })
	if at < 0 {
		w.t.Fatalf("no %s in %v", name, reply)
	}
	return reply.GetSettings()[at]
}

// TestSettings changes settings while a master works, and starts it again with one configuration
// and another.
func TestSettings(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		expect := func(when, value string, ofConfiguration bool) {
			t.Helper()
			s := w.setting("dead_after")
			if s.GetValue() != value || s.GetIsSet() && (s.GetSetBy() == "") != ofConfiguration || s.GetDefaultValue() != "1m0s" {
				t.Errorf("%s: %v, want %s", when, s, value)
			}
		}
		expect("at first", "1m0s", false)
		if why := w.set("dead_after=5s", "min_replicas=17"); !strings.Contains(why, "expected 1 to 16") {
			t.Errorf("refused with %q", why)
		}
		expect("after a refusal", "1m0s", false)
		if why := w.set("dead_after=5s", "min_replicas=3"); why != "" {
			t.Fatal(why)
		}
		expect("set", "5s", false)
		if n := w.report().GetMinReplicas(); n != 3 {
			t.Errorf("min_replicas is %d in force, want 3", n)
		}
		killed := time.Now()
		w.servers[0].kill()
		w.eventually("a dead chunkserver", 10*time.Second, func() bool {
			return slices.ContainsFunc(w.report().GetServers(), func(s *dfsv1.ServerReport) bool { return s.GetState() == "dead" })
		})
		if after := time.Since(killed); after < 4*time.Second {
			t.Errorf("given up after %v", after)
		}

		w.restart(true)
		expect("after a crash", "5s", false)
		if n := w.report().GetMinReplicas(); n != 3 {
			t.Errorf("min_replicas is %d in force after a crash, want 3", n)
		}
		w.cfg.Configured = []conf.Given{{Name: "dead_after", Value: "2m0s", Origin: "FILE"}}
		w.restart(false)
		expect("configured", "2m0s", true)
		w.set("dead_after=3m")
		w.restart(false)
		expect("configured as before", "3m0s", false)
		if s := w.setting("dead_after"); s.GetConfigured() != "2m0s" || s.GetConfiguredIn() != "FILE" || s.GetSetBy() == "" || s.GetSinceNs() == 0 {
			t.Errorf("its origin is %v", s)
		}
		w.set("dead_after=", "min_replicas=")
		expect("reset", "1m0s", false)
		if n := w.report().GetMinReplicas(); n != 2 {
			t.Errorf("min_replicas is %d in force after it was reset, want 2", n)
		}
	})
}
