package main

import (
	"strings"
	"testing"
	"time"

	"dfs/client"
)

func TestReportShowsBackups(t *testing.T) {
	r := newRig(t)
	now := r.now
	for _, c := range []struct {
		name   string
		backup *client.BackupReport
		want   []string // prefixes of lines
	}{
		{"of an older master", nil, nil},
		{"none", &client.BackupReport{}, []string{"Newest backup of the master: none", "WARNING: the metadata has no recent backup"}},
		{"none yet", &client.BackupReport{Dir: "/b"}, []string{"Newest backup of the master: none"}},
		{"by hand", &client.BackupReport{Made: now.Add(-125 * time.Minute)}, []string{"Newest backup of the master: "}},
		{"by hand, long ago", &client.BackupReport{Made: now.Add(-30 * time.Hour)}, []string{"Newest backup of the master: ", "WARNING: the metadata"}},
		{
			"old", &client.BackupReport{Made: now.Add(-125 * time.Minute), Dir: "/b"},
			[]string{"Newest backup of the master: ", "WARNING: the hourly backup to /b is overdue"},
		},
		{
			"failing", &client.BackupReport{Made: now.Add(-65 * time.Minute), Dir: "/b", Failure: "no room"},
			[]string{"Newest backup of the master: ", "WARNING: the last backup to /b failed: no room"},
		},
	} {
		r.staged.report.Backup = c.backup
		out := r.ok("admin", "report")
		var lines []string
		for line := range strings.Lines(out) {
			if strings.Contains(line, "backup") || strings.HasPrefix(line, "WARNING") {
				lines = append(lines, line)
			}
		}
		ok := len(lines) == len(c.want)
		for i := range min(len(lines), len(c.want)) {
			ok = ok && strings.HasPrefix(lines[i], c.want[i])
		}
		if !ok {
			t.Errorf("%s: %q", c.name, lines)
		}
	}
}

// A restored master puts data that its backup does not know into lost+found directories, which fsck
// reports.
func TestFsckReportsLostAndFound(t *testing.T) {
	r := newRig(t)
	r.ok("mkdir", "/lost+found-20261221T074339Z")
	r.ok("touchz", "/lost+found-20261221T074339Z/0000000000000001", "/lost+found-20261221T074339Z/0000000000000002")
	if out := r.ok("fsck", "/"); !strings.Contains(out, "\n/lost+found-20261221T074339Z: 2 files with data that had no name in the restored backup") {
		t.Errorf("fsck says %s", out)
	}
	if out := r.ok("fsck", "/", "--json"); !strings.Contains(out, `"found":{"/lost+found-20261221T074339Z":2}`) {
		t.Errorf("fsck --json says %s", out)
	}
}
