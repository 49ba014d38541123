package web

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/bubble"
)

// TestEvents changes a report step by step. Each step must add exactly its events.
func TestEvents(t *testing.T) {
	m, now := busyCluster(3), time.Now()
	r, log := &m.report, newEventLog(now)
	a, b := &r.Servers[0], &r.Servers[1]
	disks := r.Disks
	lead := func(leader int) {
		for i := range m.masters {
			m.masters[i].Leads = i == leader
		}
	}
	for _, step := range []struct {
		name   string
		change func()
		want   []string
	}{
		{
			"first report", func() { m.masters[2].Full = true },
			[]string{"Master 10.0.0.3:7400 is running out of disk space (began before the gateway's first report)"},
		},
		{"just gone", func() { now, a.State, r.UnderReplicated = now.Add(time.Hour), "away", 29 }, nil},
		{"silent", func() { a.State, a.LastHeartbeat, r.UnderReplicated = "away", 4*time.Second, 29 }, []string{
			"Chunkserver 10.0.0.8:7410 is unreachable", "The cluster has 29 under-replicated chunks",
		}},
		{"dead", func() { a.State, r.RepairsRunning, r.Load.Copied = "dead", 4, mib }, []string{"Chunkserver 10.0.0.8:7410 is dead", "Repair started"}},
		{"disk", func() { disks[b.Server][0].Failed = true }, []string{"Chunkserver 10.0.0.9:7410: disk /var/lib/dfs/chunks failed"}},
		{"a new leader knows nothing yet", func() {
			lead(1)
			m.masters[0].Silent, r.Disks = -1, nil
			a.State, a.LastHeartbeat, b.State = "away", time.Second, "away"
			r.RepairsCounted, r.RepairsScanned, r.UnderReplicated, r.RepairsRunning = false, false, 0, 0
		}, []string{"Master 10.0.0.1:7400 is unreachable from the leader", "The leader changed to 10.0.0.2:7400"}},
		{"it counted before all had reconnected", func() {
			a.LastHeartbeat, b.State, r.Disks = 6*time.Second, "live", disks
			r.RepairsCounted, r.UnderReplicated, r.Waiting = true, 40, 7
		}, nil},
		{"dead for the new leader too", func() { a.State, r.RepairsScanned, r.Waiting = "dead", true, 0 }, nil},
		{"repaired", func() { r.UnderReplicated = 0 }, []string{"Repair finished: no under-replicated chunks remain"}},
		{"the copy rate lags", func() {}, nil},
		{"back", func() { a.State, disks[b.Server][0].Failed, m.masters[0].Silent, r.Load.Copied = "live", false, 0, 0 }, []string{
			"Master 10.0.0.1:7400 is back", "Chunkserver 10.0.0.8:7410 is back", "Chunkserver 10.0.0.9:7410: disk /var/lib/dfs/chunks is healthy again",
		}},
		{"slow", func() {
			a.SlowLink, r.SlowDisks = "its link takes 1 s", []client.SlowDisk{{Server: b.Server, Dir: disks[b.Server][0].Dir}}
		}, []string{"Chunkserver 10.0.0.8:7410 is slow: its link takes 1 s", "Chunkserver 10.0.0.9:7410: disk /var/lib/dfs/chunks is slow"}},
		{"fast again", func() { a.SlowLink, r.SlowDisks = "", nil }, []string{
			"Chunkserver 10.0.0.8:7410: its link no longer counts as slow",
			"Chunkserver 10.0.0.9:7410: disk /var/lib/dfs/chunks no longer counts as slow",
		}},
		{"quiet", func() { now = now.Add(time.Hour) }, nil},
		{"a repair between two reports", func() { r.Load.Copied = mib }, []string{"A short repair started and finished"}},
		{
			"a drain is no repair", func() { now, b.Draining, b.ChunksLeft = now.Add(time.Hour), true, 5 },
			[]string{"Chunkserver 10.0.0.9:7410 is being drained"},
		},
		{"drained", func() { now, b.ChunksLeft = now.Add(time.Hour), 0 }, []string{"Chunkserver 10.0.0.9:7410 is drained"}},
		{
			"a rebalance between two reports", func() { now, r.Rebalance = now.Add(time.Hour), &client.RebalanceReport{Moved: 2} },
			[]string{"Rebalancing moved 2 replicas and ended"},
		},
		{"unreadable, while the counts keep changing", func() { r.Missing, r.RepairsScanned = 1, false }, []string{"The cluster has 1 unreadable chunk"}},
		{"replaced", func() { b.Server, b.Addr, b.Draining = 9, "new:7410", false }, []string{
			"Chunkserver 10.0.0.9:7410 was removed from the cluster", "Chunkserver new:7410 joined the cluster",
		}},
	} {
		step.change()
		now = now.Add(pollEvery)
		log.recordReport(now, r, m.masters)
		var got []string
		for _, e := range slices.Backward(log.events) {
			if e.At.Equal(now) {
				got = append(got, strings.TrimSuffix(e.Text, "."))
			}
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("%s: the events are %q, want %q", step.name, got, step.want)
		}
	}

	for i := range 2 * eventsKept {
		log.add(notice, fmt.Sprint(i))
	}
	if n := len(log.events); n != 200 || log.events[0].Text != "399." || log.events[n-1].Text != "200." {
		t.Errorf("%d events are kept, from %v to %v", n, log.events[n-1], log.events[0])
	}
}

// TestEventsOfCluster: the history spans a change of leader and the loss of the quorum, and has no
// event that did not happen.
func TestEventsOfCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, root := startCluster(t, 3)
		s := newSite(t, root, "/d")
		s.must(root.WriteFile(s.ctx, "/d/f", random(100_000), 0o644))
		go s.ann.d.Run(s.ctx)
		after := func(d time.Duration, err error) {
			t.Helper()
			s.must(err)
			time.Sleep(d)
		}
		after(time.Second, nil)
		after(70*time.Second, c.KillChunkserver(s.ctx, 0))
		after(70*time.Second, c.KillLeader(s.ctx))
		after(20*time.Second, c.StartChunkserver(s.ctx, 0))
		after(10*time.Second, c.KillLeader(s.ctx))
		page := s.ann.get("/events").is(ok, "No quorum", "unreachable from the gateway", "No under-replicated chunks remain",
			"is back", "eader", "is dead", "This gateway started")
		for words, want := range map[string]int{"Chunkserver ": 3, "Master ": 2, "1 under-replicated chunk": 1} {
			if n := strings.Count(page.words(), words); n != want {
				t.Errorf("%d events have %q, want %d: %s", n, words, want, page.words())
			}
		}
	})
}

// TestMastersDown: the pages name the masters that are down before the request for a report times
// out, also if these hang.
func TestMastersDown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := busyCluster(3)
		v := browseAs(t, newFrontEnd(m), nil, 1000)
		go v.d.Run(t.Context())
		set := func(silent bool, probed map[string]bool) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.silent, m.probed = silent, probed
		}
		time.Sleep(time.Second / 2)
		set(true, map[string]bool{"10.0.0.2:7400": false})
		time.Sleep(8 * time.Second)
		v.get("/").is(ok, "No quorum: the gateway cannot reach 2 of 3 masters (10.0.0.1:7400, 10.0.0.3:7400)", "9 seconds old",
			"10.0.0.1:7400 unreachable node1", "10.0.0.2:7400 running, not the leader", "10.0.0.8:7410 live")
		v.get("/servers").is(ok, "No quorum", "9 seconds old", "10.0.0.1:7400 unreachable").lacks(":7400 leader", "follower")
		v.get("/servers/master/"+m.masters[0].ID).is(ok, "10.0.0.1:7400 unreachable", "journalctl").lacks("masters lead")
		for want, probed := range map[string]map[string]bool{
			"No master is responding (10.0.0.1:7400, 10.0.0.2:7400, 10.0.0.3:7400)": nil,
			"No leader: the gateway cannot reach 1 of 3":                            {"10.0.0.1:7400": false, "10.0.0.2:7400": false},
			"No leader: all masters are running":                                    {"10.0.0.1:7400": false, "10.0.0.2:7400": false, "10.0.0.3:7400": false},
			"The leader is running, but sends no report":                            {"10.0.0.1:7400": true},
		} {
			set(true, probed)
			time.Sleep(12 * time.Second)
			v.get("/").is(ok, "Unknown "+want)
		}
		set(false, nil)
		time.Sleep(12 * time.Second)
		v.get("/").is(ok, "3 of 3 chunkservers", "Recent events", "The cluster is responding again. The leader is 10.0.0.1:7400").lacks("as probed by the gateway")
	})
}

// TestProbeMaster checks that a probe distinguishes the leader, a follower and a master that is
// down.
func TestProbeMaster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, root := startCluster(t, 3)
		masters, err := root.Admin().Masters(t.Context())
		if err := errors.Join(err, c.KillLeader(t.Context()), root.Mkdir(t.Context(), "/d", 0o755)); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		leaders := 0
		for _, m := range masters {
			leads, err := root.Admin().ProbeMaster(ctx, m.Addr)
			if (err != nil) != m.Leads {
				t.Errorf("%+v: %v", m, err)
			}
			if leads {
				leaders++
			}
		}
		if leaders != 1 {
			t.Errorf("%d masters lead", leaders)
		}
	})
}
