package health

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"dfs/client"
)

var rewrite = flag.Bool("rewrite", false, "write the findings' rules into monitoring/alerts.yml")

// staged is what Judge sees of a cluster.
type staged struct {
	client.ClusterReport
	masters []client.MasterInfo
	now     time.Time
}

// healthy returns a cluster of three masters and four chunkservers in which all is well.
func healthy() *staged {
	c := &staged{now: time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)}
	c.RepairsCounted, c.MinReplicas, c.Level, c.Backup = true, 2, 30, &client.BackupReport{Dir: "/b", Made: c.now}
	for i := range 4 {
		c.Servers = append(c.Servers, client.ServerReport{Server: client.ServerID(i + 1), Addr: fmt.Sprint("s", i+1), State: "live", Software: "new"})
	}
	for i := range 3 {
		c.masters = append(c.masters, client.MasterInfo{Name: fmt.Sprint("m", i+1), Addr: fmt.Sprint("m", i+1, ":1"), Leads: i == 0, Votes: true, Software: "new", Level: 30})
	}
	return c
}

func (c *staged) judge() Verdict { return Judge(&c.ClusterReport, c.masters, c.now) }

// TestEveryFinding provokes each row of the table alone.
func TestEveryFinding(t *testing.T) {
	provoke := map[finding]func(*staged){
		chunksUnreadable:    func(c *staged) { c.Waiting = 2 },
		writesRefused:       func(c *staged) { c.Servers = c.Servers[:1] },
		clusterNearlyFull:   func(c *staged) { c.Totals = client.FSStats{Used: 95, Free: 5} },
		leaderFull:          func(c *staged) { c.Refuses = "its disk is full" },
		mastersDiffer:       func(c *staged) { c.masters[1].Differs = true },
		serversDown:         func(c *staged) { c.Servers[0].State = "away" },
		disksFailed:         func(c *staged) { c.Servers[0].FailedDisks = 1 },
		serversFull:         func(c *staged) { c.Servers[0].ReadOnly = true },
		fewDescriptors:      func(c *staged) { c.Servers[0].ShortOfDescriptors = true },
		serversFillingUp:    func(c *staged) { c.Servers[0].Used, c.Servers[0].Free = 85, 15 },
		certificatesOverdue: func(c *staged) { c.Servers[0].CertificateEnds = c.now.AddDate(0, 0, 13) },
		linksSlow:           func(c *staged) { c.Servers[0].SlowLink = "it takes long" },
		disksSlow:           func(c *staged) { c.SlowDisks = []client.SlowDisk{{Server: 1}} },
		scrubsOverdue:       func(c *staged) { c.Disks = map[client.ServerID][]client.DiskReport{1: {{ScrubOverdue: true}}} },
		disksUnencrypted: func(c *staged) {
			c.Disks = map[client.ServerID][]client.DiskReport{1: {{Volume: client.Volume{Encryption: "luks"}}, {Volume: client.Volume{Encryption: "plain"}}}}
		},
		serversApart:       func(c *staged) { c.Apart = [][2]client.ServerID{{1, 2}} },
		tooFewServers:      func(c *staged) { c.Servers = c.Servers[:2] },
		clusterFillingUp:   func(c *staged) { c.Totals = client.FSStats{Used: 85, Free: 15} },
		underReplicated:    func(c *staged) { c.UnderReplicated = 1 },
		classFillingUp:     func(c *staged) { c.Classes = []client.ClassReport{{Name: "ssd", Used: 85, Free: 15}} },
		outsideClass:       func(c *staged) { c.Classes = []client.ClassReport{{Name: "ssd", OutsideChunks: 2, StuckChunks: 1}} },
		notRebuilt:         func(c *staged) { c.Coding.Degraded, c.RepairsScanned = 1, true },
		policiesBlocked:    func(c *staged) { c.Policies.BlockedPolicies = 1 },
		inOneRack:          func(c *staged) { c.OneRack = 1 },
		onOneMachine:       func(c *staged) { c.SharedMachine = 1 },
		smallDefaultClass:  func(c *staged) { c.Classes = []client.ClassReport{{Name: "default", Servers: 1}, {Name: "ssd"}} },
		chunksCorrupt:      func(c *staged) { c.Corrupt = 1 },
		manualSafeMode:     func(c *staged) { c.ManualSafeMode = true },
		safeMode:           func(c *staged) { c.SafeMode = true },
		uncounted:          func(c *staged) { c.RepairsCounted = false },
		mastersAway:        func(c *staged) { c.masters[1].Silent = time.Minute },
		mastersLagging:     func(c *staged) { c.masters[1].Behind = 1000 },
		mastersImpaired:    func(c *staged) { c.masters[1].Impaired = "0 of 3 chunkservers reach it" },
		mastersFull:        func(c *staged) { c.masters[1].Full = true },
		metadataLarge:      func(c *staged) { c.MetadataBytes, c.MetadataFree = 1<<30, 1<<30 },
		auditLogMissing:    func(c *staged) { c.masters[0].AuditLog, c.masters[1].AuditLog = "on", "off" },
		evenMasters:        func(c *staged) { c.masters = c.masters[:2] },
		oldPrograms:        func(c *staged) { c.RefusedClients = []string{`"mount" at 10.0.0.7`} },
		quotasNearlyFull:   func(c *staged) { c.QuotasNearlyFull = 1 },
		writesLost:         func(c *staged) { c.FilesWithLosses = 1 },
		schedulesFailing:   func(c *staged) { c.Snapshots = &client.SnapshotReport{FailingRules: 1} },
		historyMissing:     func(c *staged) { c.Snapshots = &client.SnapshotReport{History: &client.HistoryReport{OverdueRules: 1}} },
		historyDamaged:     func(c *staged) { c.LostInHistory = 1 },
		mirrorsLagging:     func(c *staged) { c.Mirrors.Lagging = 1 },
		mirrorsStopped:     func(c *staged) { c.Mirrors.Stopped = 1 },
		mirrorsOutdated:    func(c *staged) { c.Mirrors.Partial = 1 },
		mirrorSnapshotsOld: func(c *staged) { c.Mirrors.OldSnapshots = 1 },
		clocksWrong:        func(c *staged) { c.WrongClocks = map[string]time.Duration{"m2": -time.Hour} },
		timeInDoubt:        func(c *staged) { c.TimeDoubt = "it has jumped" },
		expiryStopped:      func(c *staged) { c.ExpiryRulesStopped = 1 },
		backupFailed:       func(c *staged) { c.Backup.Failure = "no space" },
		backupOverdue:      func(c *staged) { c.now = c.now.Add(3 * time.Hour) },
		noBackup:           func(c *staged) { c.Backup = &client.BackupReport{} },
		backupsUnencrypted: func(c *staged) { c.Backup.Unencrypted = 2 },
		backupBeside:       func(c *staged) { c.Backup.Beside = true },
		accessUnrecorded:   func(c *staged) { c.Backup.AccessFailure = "a restore could undo the latest revocations" },
		groupsUnlimited:    func(c *staged) { c.AnyGroup = []client.Member{{Name: "ws"}} },
	}
	manual, err := os.ReadFile("../../../docs/troubleshooting/README.md")
	if err != nil {
		t.Fatal(err)
	}
	taken := map[string]bool{"": true}
	for i, f := range Findings() {
		if taken[f.Name] || taken[f.Alert] || provoke[finding(i)] == nil {
			t.Fatalf("finding %d, %q, needs a name and an alert of its own, and a case in this test", i, f.Name)
		}
		taken[f.Name], taken[f.Alert] = true, true
		c := healthy()
		provoke[finding(i)](c)
		v := c.judge()
		if v.Status != f.Status || len(v.Problems) != 1 || v.Extent(f.Name) <= 0 || len(v.Problems[0].Advice) == 0 {
			t.Errorf("%s has the extent %d: %v", f.Name, v.Extent(f.Name), v)
		}
		if rest := v.Without([]string{f.Name}); rest.Status != OK || len(rest.Problems) > 0 {
			t.Errorf("without %s: %v", f.Name, rest)
		}
		if !strings.Contains(string(manual), "| `"+f.Name+"` |") {
			t.Errorf("the troubleshooting page does not explain %s", f.Name)
		}
	}
}

// TestAlerts checks that the end of the rule file is what the table gives.
func TestAlerts(t *testing.T) {
	const file, mark = "../../../monitoring/alerts.yml", "  # One rule for each finding of 'dfs admin health'. 'make gen ONLY=alerts' writes the rest of this file.\n"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	want, _, _ := strings.Cut(string(text), mark)
	want += mark + "  - name: dfs-findings\n    rules:\n"
	for _, f := range Findings() {
		want += fmt.Sprintf(`      - alert: %s
        expr: max(dfs_master_health_finding{finding=%q}) > 0
        for: %s
        labels: {severity: %s}
        annotations:
          summary: %q
          description: %q
`, f.Alert, f.Name, f.For, strings.ToLower(f.Status.String()), f.Summary, f.Remedy)
	}
	if *rewrite {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(text) != want {
		t.Error("monitoring/alerts.yml is out of date: run 'make gen ONLY=alerts'")
	}
}

// TestUnfinishedUpgrade goes through the steps of docs/admin/upgrading.md.
func TestUnfinishedUpgrade(t *testing.T) {
	c := healthy()
	c.Level, c.masters[2].Software, c.masters[2].Level, c.Servers[1].Software = 25, "old", 25, "old"
	for _, step := range []struct {
		note string
		then func()
	}{
		{"from before release 0.8.0, so a rolling upgrade would stop the cluster", func() { c.Level, c.masters[2].Level = 29, 29 }},
		{"different releases (m1:1 new, m2:1 new, m3:1 old), so restart those with the old one", func() { c.masters[2].Software, c.masters[2].Level = "new", 30 }},
		{"run 'dfs admin masters lead' to raise the apply level from 29 to 30", func() { c.Level = 30 }},
		{"restart 1 chunkserver with the masters' release, one at a time (s2)", func() { c.Servers[1].Software = "new" }},
	} {
		if v := c.judge(); v.Status != OK || !strings.Contains(v.String(), step.note) {
			t.Errorf("%v, want the note %q", v, step.note)
		}
		step.then()
	}
	if v := c.judge(); v.Status != OK || v.Note != "" {
		t.Errorf("after the upgrade: %v", v)
	}
}

func TestLoopbackAddress(t *testing.T) {
	c := healthy()
	for i := range c.Servers {
		c.Servers[i].Addr = fmt.Sprint("127.0.0.1:", i+1)
	}
	if v := c.judge(); v.Status != OK {
		t.Errorf("on one machine: %v", v)
	}
	c.Servers[3].Addr = "s4:1"
	if v := c.judge(); v.Status != Warning || !strings.Contains(v.String(), "127.0.0.1:1 advertises a loopback address") {
		t.Errorf("on several machines: %v", v)
	}
}
