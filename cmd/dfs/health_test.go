package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/onclient/health"
)

// healthy returns the report of a cluster in which all is well.
func healthy(now time.Time, servers int) client.ClusterReport {
	r := client.ClusterReport{
		RepairsScanned: true, RepairsCounted: true, MinReplicas: 2, Totals: client.FSStats{Capacity: 1000, Used: 410, Free: 590},
		Backup: &client.BackupReport{Made: now.Add(-time.Hour), Dir: "/b"}, Level: dfs.LevelFloor,
	}
	for i := range servers {
		r.Servers = append(r.Servers, client.ServerReport{Server: client.ServerID(i + 1), Addr: fmt.Sprintf("s%d", i+1), State: "live"})
	}
	return r
}

// checkAdvice checks that each problem has advice, and that the advised commands and options exist.
func checkAdvice(t *testing.T, r *rig) {
	t.Helper()
	for _, p := range health.Judge(&r.staged.report, nil, r.now).Problems {
		if len(p.Advice) == 0 {
			t.Errorf("no advice for %q", p.Text)
		}
		for _, step := range p.Advice {
			line, ours := strings.CutPrefix(step.Command, "dfs ")
			if !ours {
				continue
			}
			verbs := shellVerbs()
			if line, ours = strings.CutPrefix(line, "admin "); ours {
				verbs = verbsOfAdmin()
			}
			words := strings.Fields(line)
			if v := shell.VerbNamed(verbs, words[0]); v == nil {
				t.Errorf("%s: no such command", step.Command)
			} else if _, _, err := v.Parse(words[1:]); err != nil {
				t.Errorf("%s: %v", step.Command, err)
			}
		}
	}
}

func TestHealth(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct {
		name   string
		change func(*client.ClusterReport)
		code   int
		want   string // the line, or how it begins
	}{
		{
			"in order", func(*client.ClusterReport) {}, 0,
			"OK: 4 of 4 chunkservers, 0 chunks under-replicated, 41 % full | chunkservers=4 short=0 missing=0 full=41%;85;95\n",
		},
		{
			"a chunkserver is away", func(r *client.ClusterReport) { r.Servers[1].State = "away"; r.UnderReplicated = 1 },
			1, "WARNING: 1 chunkserver away (s2); chunks are under-replicated; 3 of 4 chunkservers, 1 chunk under-replicated",
		},
		{"a chunkserver is dead, and replaced", func(r *client.ClusterReport) { r.Servers[1].State = "dead" }, 1, "WARNING: 1 chunkserver dead (s2); 3 of 4"},
		{
			"data is away", func(r *client.ClusterReport) { r.Servers[0].State = "away"; r.Waiting = 2 }, 2,
			"CRITICAL: 2 chunks cannot be read ('dfs admin fsck /' lists the files); 1 chunkserver away (s1)",
		},
		{
			"data is lost", func(r *client.ClusterReport) { r.Missing = 1 }, 2,
			"CRITICAL: 1 chunk cannot be read ('dfs admin fsck /' lists the files); 4 of 4 chunkservers, 0 chunks under-replicated, 41 % full | chunkservers=4 short=0 missing=1",
		},
		{"too few for three replicas", func(r *client.ClusterReport) { r.Servers = r.Servers[:2] }, 1, "WARNING: new files get 2 replicas instead of 3"},
		{
			"too few to write", func(r *client.ClusterReport) { r.Servers = r.Servers[:1] }, 2,
			"CRITICAL: new data is refused: 1 chunkserver can accept writes, but a write needs 2",
		},
		{"none", func(r *client.ClusterReport) { r.Servers, r.Totals = nil, client.FSStats{} }, 2, "CRITICAL: new data is refused: 0 chunkservers"},
		{"one is full", func(r *client.ClusterReport) { r.Servers[2].ReadOnly = true }, 1, "WARNING: 1 chunkserver full (s3)"},
		{"all are full", func(r *client.ClusterReport) {
			for i := range r.Servers {
				r.Servers[i].ReadOnly = true
			}
		}, 2, "CRITICAL: new data is refused: 0 chunkservers can accept writes, but a write needs 2; 4 chunkservers full (s1, s2, s3, …)"},
		{"filling up", func(r *client.ClusterReport) { r.Totals.Free = 50 }, 1, "WARNING: the cluster is filling up; 4 of 4 chunkservers, 0 chunks under-replicated, 89 % full"},
		{"nearly full", func(r *client.ClusterReport) { r.Totals.Free = 5 }, 2, "CRITICAL: the cluster is nearly full"},
		{"a disk failed", func(r *client.ClusterReport) { r.Servers[0].FailedDisks = 1 }, 1, "WARNING: 1 chunkserver with failed disks (s1)"},
		{"a disk is slow", func(r *client.ClusterReport) {
			r.SlowDisks = []client.SlowDisk{{Server: 1, Dir: "/disk1/dfs", Takes: 2100 * time.Millisecond}}
		}, 1, "WARNING: 1 slow disk (s1 /disk1/dfs): replace the disk, or check what else is using it; 4 of 4"},
		{
			"a cable is cut", func(r *client.ClusterReport) { r.Apart = [][2]client.ServerID{{1, 3}} }, 1,
			"WARNING: chunkservers s1 and s3 cannot reach each other: check the network",
		},
		{
			"nobody has decided about groups", func(r *client.ClusterReport) {
				r.AnyGroup = []client.Member{{Name: "ws1", Users: client.Users{First: 1000, Last: 1999}}, {Name: "ws2"}}
			}, 1,
			"WARNING: 2 clients restricted by user but not by group (ws1, ws2): to restrict a client to its users' groups (or to others, with --gids), " +
				"run 'dfs admin token client ws1 --uids 1000-1999' and",
		},
		{"one rack", func(r *client.ClusterReport) { r.OneRack = 2 }, 1, "WARNING: 2 chunks with all replicas in one rack"},
		{"corrupt replicas", func(r *client.ClusterReport) { r.Corrupt = 1 }, 1, "WARNING: 1 chunk with corrupt replicas"},
		{"safe mode", func(r *client.ClusterReport) { r.SafeMode, r.RepairsCounted = true, false }, 1, "WARNING: safe mode"},
		{
			"nothing is counted yet", func(r *client.ClusterReport) { r.RepairsCounted, r.RepairsScanned = false, false },
			1, "WARNING: the master has just started and",
		},
		{
			"the master's disk is full", func(r *client.ClusterReport) { r.Refuses = "disk of /a|b has 3 MiB free" }, 2,
			"CRITICAL: the master refuses changes: disk of /a/b has 3 MiB free; 4 of",
		},
		{"no backup", func(r *client.ClusterReport) { r.Backup = &client.BackupReport{} }, 1, "WARNING: the metadata has no recent backup"},
		{"an old backup", func(r *client.ClusterReport) { r.Backup.Made = r.Backup.Made.Add(-2 * time.Hour) }, 1, "WARNING: the hourly backup to /b is overdue"},
		{"the first backup is being made", func(r *client.ClusterReport) { r.Backup.Made = time.Time{} }, 0, "OK"},
		{
			"backups on the master's disk", func(r *client.ClusterReport) { r.Backup.Beside = true }, 1,
			"WARNING: the backups are on the same disk as the master's metadata: mount another disk at /b",
		},
		{"all replicas have to take a write", func(r *client.ClusterReport) { r.MinReplicas = 5 }, 0, "OK"},
		{
			"all replicas have to, and one is away",
			func(r *client.ClusterReport) { r.MinReplicas, r.Servers = 5, r.Servers[:2] }, 2,
			"CRITICAL: new data is refused: 2 chunkservers can accept writes, but a write needs 3",
		},
		{"a failed backup", func(r *client.ClusterReport) { r.Backup.Failure = "no room" }, 1, "WARNING: the last backup to /b failed: no room"},
	} {
		r.staged.report = healthy(r.now, 4)
		c.change(&r.staged.report)
		code, out, errOut := r.run("admin", "health")
		if code != c.code || !strings.HasPrefix(out, c.want) || strings.Count(out, "\n") != 1 || strings.Count(out, "|") != 1 || errOut != "" {
			t.Errorf("%s: exit %d, want %d\n%s%swant %s", c.name, code, c.code, out, errOut, c.want)
		}
		checkAdvice(t, r)
	}
	r.staged.report = healthy(r.now, 3)
	r.staged.report.Missing = 1
	want := `{"chunkservers":3,"full_percent":41,"live":3,"missing":1,"problems":[{"status":"CRITICAL","finding":"unreadable","text":"1 chunk cannot be read ('dfs admin fsck /' lists the files)",` +
		`"advice":[{"text":"List the affected files, and the chunkservers to restart.","command":"dfs admin fsck /"},` +
		`{"text":"If their data will never return, see what accepting the loss would do.","command":"dfs admin revert --plan /"}]}],"short":0,"status":"CRITICAL"}` + "\n"
	if code, out, _ := r.run("admin", "health", "--json"); code != 2 || out != want {
		t.Errorf("in JSON: exit %d\n%s", code, out)
	}
}

// One user's full home must not hide a failed disk from a monitoring system.
func TestHealthIgnores(t *testing.T) {
	r := newRig(t)
	r.staged.report = healthy(r.now, 3)
	r.staged.report.QuotasNearlyFull = 1
	r.expectAll(
		typed{"admin health", 1, "WARNING: 1 quota"},
		typed{"admin health --ignore quotas", 0, "OK: 3 of 3"},
		typed{"admin health --ignore quota", 255, "expected one of"},
	)
	r.staged.report.Servers[0].FailedDisks = 1
	r.expect("admin health --ignore no-backup,quotas", 1, "WARNING: 1 chunkserver with failed disks (s1); 3 of 3")
}

// TestHealthUnknown: whenever no master can be asked, the command prints one line on standard
// output and exits with status 3.
func TestHealthUnknown(t *testing.T) {
	r := newRig(t)
	r.env.Dial = func(ctx context.Context, _ cli.Target) (*client.Client, error) {
		if _, ok := ctx.Deadline(); !ok {
			t.Error("a master may take for ever")
		}
		return nil, errors.New("no master answers")
	}
	if code, out, errOut := r.run("admin", "health"); code != 3 || out != "UNKNOWN: No master answers\n" || errOut != "" {
		t.Errorf("exit %d\n%s%s", code, out, errOut)
	}
	if code, out, _ := r.run("admin", "health", "--json"); code != 3 ||
		out != `{"problems":[{"status":"UNKNOWN","text":"No master answers"}],"status":"UNKNOWN"}`+"\n" {
		t.Errorf("in JSON: exit %d\n%s", code, out)
	}
	r.env.ConfigDir = t.TempDir()
	if code, out, _ := r.run("admin", "health"); code != 3 || !strings.HasPrefix(out, "UNKNOWN: No cluster is configured") {
		t.Errorf("without a cluster: exit %d\n%s", code, out)
	}
}
