package main

import (
	"io/fs"
	"strings"
	"testing"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/auth"
)

// warnsOfNothing runs lines that must succeed without a warning.
func (r *rig) warnsOfNothing(lines ...string) {
	r.t.Helper()
	for _, line := range lines {
		if code, _, errOut := r.run(strings.Fields(line)...); code != 0 || strings.Contains(errOut, "warning") {
			r.t.Errorf("%s: exit %d\n%s", line, code, errOut)
		}
	}
}

// Only the directories at and below the operand were compared with those of the snapshot.
func TestRestoreBelowAWiderDirectory(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/deep/er/f")
	r.okAll("chmod 700 /p/deep", "snapshot create /p s")
	for _, c := range []struct {
		made, operand string
		want          map[string]fs.FileMode
	}{
		{"/p/deep", "/p/deep/er", map[string]fs.FileMode{"er": 0o700, "er/f": 0o644}},
		{"/p/deep", "/p/deep/er/f", map[string]fs.FileMode{"er": 0o700, "er/f": 0o644}},
		{"/p/deep/er", "/p/deep/er", map[string]fs.FileMode{"er": 0o755, "er/f": 0o600}},
		{"/p/deep/er", "/p/deep/er/f", map[string]fs.FileMode{"er": 0o755, "er/f": 0o600}},
	} {
		r.okAll("rm -r /p/deep", "mkdir -p "+c.made)
		r.expect("undelete "+c.operand, 0, "only for")
		r.wantPerms("/p/deep", c.want)
	}
	r.okAll("rm -r /p/deep", "mkdir /p/deep", "chmod 700 /p/deep")
	r.warnsOfNothing("undelete /p/deep/er/f")
	r.wantPerms("/p/deep", map[string]fs.FileMode{"er": 0o755, "er/f": 0o644})
}

// A restore to another place left the protection of the source's parents behind.
func TestRestoreOutOfAPrivateDirectory(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/deep/er/f", "/p/deep/er/key", "/home/proj/f", "/out/", "/closed/open/")
	r.okAll("chmod 700 /p/deep /home /closed", "chmod 600 /p/deep/er/key", "ln -s deep/er /p/link", "ln -s /out /closed/link",
		"snapshot create /p s", "snapshot create /home/proj s")
	for _, operands := range []string{
		"/p/.snapshot/s/deep/er/f /out/file", "/p/.snapshot/s/deep/er /out/dir", "/p/.snapshot/s/link/f /out/from-link",
		"/home/proj/.snapshot/s/f /out/live-parent", "/p/.snapshot/s/deep/er/f /closed/link/to-link",
	} {
		r.expect("snapshot restore "+operands, 0, "only for its owner")
	}
	r.wantPerms("/out", map[string]fs.FileMode{"file": 0o600, "dir": 0o700, "from-link": 0o600, "live-parent": 0o600, "to-link": 0o600})

	r.warnsOfNothing("snapshot restore /p/.snapshot/s/deep/er/key /out", "snapshot restore /p/.snapshot/s/deep/er/f /closed/open",
		"snapshot restore /home/proj/.snapshot/s/f /home/f")
	// The owner has opened the directory on purpose.
	r.okAll("chmod 755 /p/deep", "rm /p/deep/er/f")
	r.warnsOfNothing("undelete /p/deep/er/f")
	r.wantPerms("", map[string]fs.FileMode{"closed/open/f": 0o644, "home/f": 0o644, "p/deep/er/f": 0o644})
}

// The present mode of the directory itself counted as that of an old parent.
func TestRollbackRestoresTheModeOfItsTop(t *testing.T) {
	r := newRig(t)
	r.placeAll("/closed/f", "/listed/f")
	r.okAll("chmod 754 /listed", "snapshot create /closed s", "snapshot create /listed s", "chmod 700 /closed", "rm /closed/f /listed/f")
	r.okAll("snapshot rollback /closed s", "snapshot restore -f /listed/.snapshot/s")
	r.wantPerms("", map[string]fs.FileMode{"closed": 0o755, "listed": 0o754})
}

// The owner of a new directory could read the files that came back into it.
func TestRestoreIntoAnotherUsersDirectory(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/private/f")
	r.okAll("chown -R alice /p/private", "chmod 700 /p/private", "snapshot create /p s")
	for line, perm := range map[string]fs.FileMode{"undelete /p/private": 0o600, "undelete /p/private/f": 0o600, "undelete -f /p/private": 0o644} {
		r.okAll("rm -r /p/private", "mkdir /p/private", "chmod 700 /p/private", "chown bob /p/private", line)
		r.wantPerms("/p/private", map[string]fs.FileMode{"f": perm})
	}
}

// A restore undid a chmod without a word.
func TestRestoreNamesWhatItReopens(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/d/f", "/p/g")
	r.okAll("snapshot create /p s", "chmod 600 /p/d/f")
	r.expect("undelete -f /p/d/f", 0, "`/p/d/f': more users can read it")
	r.okAll("chmod 700 /p/d")
	r.expect("snapshot rollback /p s", 0, "`/p/d': more users can read it")
	r.okAll("chmod 700 /p/d", "chmod 600 /p/g")
	r.expect("undelete -f --json /p", 0, `"reopened":2`)
	r.okAll("chmod 777 /p/d /p/g")
	r.warnsOfNothing("undelete -f /p")
}

// Only an undelete that created a directory restored its settings, or named them.
func TestEveryRestoreInPlaceRestoresSettings(t *testing.T) {
	r := newRig(t)
	r.env.WrapAdmin = nil
	r.logIn(auth.Admin, "boss", auth.Users{})
	r.placeAll("/w/x/f")
	r.okAll("chmod 777 /w", "chown -R alice /w/x", "quota set --space 1G /w/x", "policy set --replication 2 /w/x", "snapshot create /w s", "ln -s w /link")
	hasSettings := func(after string, want bool) {
		t.Helper()
		quota, policy := must(r.root().QuotaAt(t.Context(), "/w/x")), must(r.root().Admin().PolicyAt(t.Context(), "/w/x"))
		if quota.IsSet() != want || (policy != nil) != want {
			t.Errorf("after %s, the quota is %+v and the policy %+v", after, quota, policy)
		}
	}
	for _, line := range []string{"snapshot rollback /w s", "snapshot restore /w/.snapshot/s/x /w/x", "snapshot restore /w/.snapshot/s/x /link/x"} {
		r.okAll("rm -r /w/x")
		r.warnsOfNothing(line)
		hasSettings(line, true)
	}
	for _, line := range []string{"undelete -f /w/x", "snapshot rollback /w s"} {
		r.okAll("rm -r /w/x", "mkdir /w/x")
		r.expectAll(
			typed{"undelete /w/x", 0, "its quota (1073741824 bytes) was not restored: the directory exists"},
			typed{"undelete /w/x", 0, "its storage policy (class default, replication 2, idle after 1d) was not restored: the directory exists"},
		)
		hasSettings("undelete", false)
		r.warnsOfNothing(line, "undelete /w/x")
		hasSettings(line, true)
	}
	r.okAll("quota set --space 2G /w/x", "undelete -f /w/x")
	r.expect("count -u /w/x", 0, "2147483648")

	r.okAll("rm -r /w/x")
	r.logIn(auth.Client, "laptop", auth.Users{})
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	r.expect("undelete --json /w/x", 0, `"not_restored":2`)
}
