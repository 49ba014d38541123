package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"dfs/cmd/dfs/internal/cli"
)

// Rolling back stopped at the quota, and then kept a file with the size and time of the original.
func TestRollBackBelowQuota(t *testing.T) {
	for _, line := range []string{"snapshot rollback /p good", "sync -p --delete --remove-first /p/.snapshot/good /p"} {
		t.Run(line[:4], func(t *testing.T) {
			r := newRig(t)
			c, ctx := r.root(), t.Context()
			r.placeAll("/p/sub/", "/p/dir/f", "/p/file")
			r.place("/p/a", bytesOf(200<<10), recordedAt)
			r.place("/p/sub/db", bytesOf(500<<10), recordedAt)
			r.ok("quota", "set", "--space", fmt.Sprint(3*(700<<10+len("/p/dir/f/p/file"))), "/p") // exactly full
			r.ok("snapshot", "create", "/p", "good")

			r.succeed(c.Remove(ctx, "/p/a"), c.RemoveAll(ctx, "/p/dir"), c.Remove(ctx, "/p/file"))
			r.placeAll("/p/dir", "/p/file/f")
			r.place("/p/sub/a.locked", bytesOf(190<<10), recordedAt)
			for range 2 { // the second time, the quota has no room for a second version of the file
				f := must(c.OpenFile(ctx, "/p/sub/db", os.O_WRONLY, 0))
				must(f.WriteAt([]byte("damage"), 100))
				r.succeed(f.Close(), c.Chtimes(ctx, "/p/sub/db", recordedAt, recordedAt))

				r.ok(strings.Fields(line)...)
				if diff := cmp.Diff(r.treeAt("/p/.snapshot/good"), r.treeAt("/p")); diff != "" {
					t.Fatalf("(-snapshot +live):\n%s", diff)
				}
			}
		})
	}
}

func TestRollbackCommand(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/f")
	r.ok("ln", "/p/f", "/p/g")
	r.ok("snapshot", "create", "/p", "good")
	r.ok("rm", "/p/f", "/p/g")
	r.placeAll("/p/new/f")
	r.changesNothing("/p",
		typed{"snapshot rollback /p", 255, "Not enough arguments"},
		typed{"snapshot rollback /p .", 255, "cannot be the name"},
		typed{"snapshot rollback /p bad", 1, "No such file"},
		typed{"snapshot rollback --max-delete 1 /p good", 1, "would delete 2 entries"},
		typed{"snapshot rollback --plan /p good", 0, "/p/new copy 4 /p/f copy 4 /p/g"},
	)
	r.expect("snapshot rollback /p good", 0, "deleted 2")
	if info := must(r.root().Stat(t.Context(), "/p/g")); info.Attr.Nlink != 2 {
		t.Errorf("the restored file has %d names", info.Attr.Nlink)
	}
	r.expect("snapshot rollback /p good", 0, "0 files (0 B reused, 0 B copied), 2 unchanged")
}

// A rollback replaced the files in the trash with their older versions.
func TestRollbackLeavesTrash(t *testing.T) {
	r := newRig(t)
	const trashed = "/user/ann/.Trash/Current/f"
	r.placeAll(trashed, "/user/ann/.Trash/Current/expunged")
	r.ok("snapshot", "create", "/user/ann", "good")
	r.ok("rm", "-r", "/user/ann/.Trash")
	r.placeAll(trashed)
	r.place(trashed, "newer", recordedAt)
	r.changesNothing("/user/ann/.Trash", typed{"snapshot rollback /user/ann good", 0, "0 files"})
}

// A rollback deleted a renamed file or directory, and then could not bring it back as it had been.
func TestRollbackRefusesWhatItCannotRestore(t *testing.T) {
	for want, lines := range map[string][]string{
		"Permission denied":                        {"chown 0 /p/d/f", "chmod 600 /p/d/f", "snapshot create /p good"},
		"would be deleted with its storage policy": {"snapshot create /p good", "policy set /p/d --replication 2"},
		"would exceed the quota":                   {"snapshot create /p good", "quota set --space 10 /p"},
		"deleted with its quota":                   {"snapshot create /p good", "quota set --space 1G /p/d"},
	} {
		r := newRig(t)
		r.placeAll("/p/d/f")
		r.ok("chown", "-R", "1001", "/p")
		for _, line := range append(lines, "mv /p/d /p/e") {
			r.ok(strings.Fields(line)...)
		}
		r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
		r.changesNothing("/p", typed{"snapshot rollback /p good", 1, want})
	}
}

// Another user's unchanged directory, and the owner's read-only one, made a rollback fail.
func TestRollbackByOwner(t *testing.T) {
	r := newRig(t)
	r.placeAll("/p/closed/f", "/p/others/")
	for _, line := range []string{"chown -R 1001:2001 /p", "chown 0 /p/others", "chmod 555 /p/closed", "snapshot create /p good"} {
		r.ok(strings.Fields(line)...)
	}
	r.place("/p/closed/f", "damage", recordedAt)
	r.env.IDs = cli.Identity{UID: 1001, GID: 2001}
	r.expect("snapshot rollback /p good", 0, "1 file")
	if diff := cmp.Diff(r.treeAt("/p/.snapshot/good"), r.treeAt("/p")); diff != "" {
		t.Errorf("(-snapshot +live):\n%s", diff)
	}
}
