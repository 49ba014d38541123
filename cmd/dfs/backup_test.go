package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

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

func TestSalvageAndRestoreWithKeys(t *testing.T) {
	r := newRig(t)
	t.Chdir(r.dir)
	key := must(age.GenerateHybridIdentity())
	r.succeed(r.root().Admin().SetSettings(t.Context(), map[string]string{"backup_recipients": key.Recipient().String()}))
	r.succeed(r.cluster.KillMaster(t.Context()))
	utf16 := "\xff\xfe" + strings.Join(strings.Split("# saved on Windows\r\n"+key.String()+"\r\n", ""), "\x00") + "\x00"
	r.local("key", utf16)

	salvage := "admin salvage --dir " + filepath.Join(r.config.Dir, "master")
	r.expect(salvage+" --temp-dir absent b.age", 1, "absent")
	r.expect(salvage+" --temp-dir . b.age", 0, "as of index")
	r.expect(salvage+" --temp-dir . --backup-recipients none plain", 0, "as of index")
	r.expect("admin restore --dir new b.age", 1, "--identity")
	r.expect("admin restore --dir new -i key b.age", 0, "now contains")
	r.expect("admin restore --dir new -i key plain", 0, "now contains")
	r.expect("admin restore --dir new plain", 0, "backup_recipients")
	r.expect("admin restore --json --dir new -i key b.age", 0, `"encrypted":true`)
	r.expect("config show master --config "+r.local("list.toml", "backup_recipients = []"), 1, "in one string")
	for _, line := range []string{"admin restore b.age -i ", "admin settings set ", "config show master --backup-recipients "} {
		if code, out, errOut := r.run(strings.Fields(line + key.String())...); code == 0 || strings.Contains(out+errOut, key.String()) {
			t.Errorf("%s: exit %d\n%s%s", line, code, out, errOut)
		}
	}
}

// The procedure stopped only on advice that fsck does not give if the disk's chunkserver is down.
func TestReplacingADiskStopsOnTheExitStatus(t *testing.T) {
	r := newRig(t)
	r.staged.fsck.MissingChunks = 1
	r.expect("admin fsck /", 1, "CORRUPT")
	if page := must(os.ReadFile("../../docs/troubleshooting/disk-failure.md")); !strings.Contains(string(page), "exit status is not 0") {
		t.Error("the procedure continues although chunks are missing")
	}
}
