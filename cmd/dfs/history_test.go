package main

import (
	"fmt"
	"path"
	"strings"
	"testing"

	"dfs/internal/auth"
	"dfs/internal/suite"
)

// awaitOutput repeats a command until it prints a text.
func (r *rig) awaitOutput(line, want string) {
	r.t.Helper()
	eventually(r.t, func() error {
		if out := r.ok(strings.Fields(line)...); !strings.Contains(out, want) {
			return fmt.Errorf("dfs %s prints no %q:\n%s", line, want, out)
		}
		return nil
	})
}

func TestHistoryCommands(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	r.env.WrapAdmin = nil
	r.logIn(auth.Admin, "boss", auth.Users{})
	admin := r.login
	r.ok("mkdir", "/d")
	r.place("/d/f", strings.Repeat("text", 2048), recordedAt)
	r.expectAll(
		typed{"snapshot history", 0, "History is off"},
		typed{"snapshot history clear /d", 255, "Expected on or off"},
		typed{"chmod 644 /d/f", 0, ""},
		typed{"snapshot create / ordinary", 0, "Created"},
		typed{"snapshot schedule / --history --every 1h --keep 48", 0, "1h    48"},
		typed{"snapshot history on", 0, "/ has history"},
		typed{"snapshot schedule --history /", 0, "1h    48"},
		typed{"snapshot schedule /", 0, "has no schedule"},
		typed{"snapshot history off /d", 1, "has no history of its own"},
	)
	r.awaitOutput("snapshot ls --history /d", "-1h-history")
	r.awaitOutput("snapshot ls --history /d", "-10m-history")
	if out := r.ok("snapshot", "ls", "--json", "/d"); strings.Count(out, "\n") != 1 {
		t.Errorf("a script gets more than the ordinary snapshot:\n%s", out)
	}
	r.ok("rm", "/d/f")
	r.awaitOutput("df --json", `"history_bytes":8192`)
	r.expectAll(typed{"df", 0, "History keeps up to 8 KiB"}, typed{"snapshot history", 0, "keeps up to 8 KiB"}, typed{"chmod 777 /d", 0, ""})
	r.expectAll(typed{"snapshot ls", 0, "also has history"}, typed{"undelete /d/young", 1, "history has only what existed"})

	r.logIn(auth.Client, "ws", auth.Users{})
	r.env.IDs.UID = 1001
	r.expectAll(typed{"undelete /d/f", 0, "only a file's owner and root"}, typed{"rm /d/f", 0, "Deleted"})
	r.expectAll(typed{"snapshot history clear", 1, "administrator"}, typed{"snapshot history off", 1, "administrator"})

	r.login, r.env.IDs.UID = admin, 0
	r.expectAll(
		typed{"undelete /d/f", 0, "-history/f"},
		typed{"ls -l /d/f", 0, "-rw-r--r--"},
		typed{"snapshot history clear", 0, "snapshots of history"},
		typed{"snapshot history off", 0, "/ gets no more history"},
		typed{"snapshot history off", 0, "off already"},
		typed{"snapshot ls /", 0, "ordinary"},
	)
}

// The rollback deleted files, and then failed at another user's file.
func TestRollbackToHistoryChecksFirst(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	r.env.WrapAdmin = nil
	r.logIn(auth.Admin, "boss", auth.Users{})
	admin := r.login
	r.placeAll("/d/roots")
	r.okAll("chmod 777 /d", "chmod 644 /d/roots", "snapshot schedule /d --history --every 1d --keep 2")
	r.awaitOutput("snapshot ls --history /d", "-1d-history")
	rollback := "snapshot rollback /d " + path.Base(strings.TrimSpace(r.ok("ls", "-C", "/d/.snapshot")))
	r.expectAll(typed{"rm -r /d", 1, "snapshot history off"})

	r.logIn(auth.Client, "ws", auth.Users{})
	user := r.login
	r.env.IDs.UID = 1001
	r.expectAll(typed{"undelete -f /d", 0, "1 unchanged"}, typed{"touchz /d/new", 0, ""})
	r.login, r.env.IDs.UID = admin, 0
	r.ok("truncate", "1", "/d/roots")
	r.login, r.env.IDs.UID = user, 1001
	r.expectAll(typed{"undelete -f /d", 1, "only a file's owner and root"}, typed{rollback, 1, "Permission denied"}, typed{"test -e /d/new", 0, ""})
}

// History can end at any moment. Each remaining file then got an error that did not name the cause.
func TestSnapshotEndsDuringUndelete(t *testing.T) {
	suite.Long(t)
	r := newRig(t)
	files := map[string]string{"/d/big": bytesOf(100_000), "/d/small": "small", "/d/sub/a": "a", "/d/sub/b": "b"}
	root := r.root()
	for step := 1; ; step++ {
		r.ok("mkdir", "-p", "/d/sub")
		for name, text := range files {
			r.place(name, text, recordedAt)
		}
		r.okAll("snapshot create / s", "rm -r /d")
		calls := 0 // Since the restore has begun. The relay passes on one at a time.
		r.hook = func(op, _ string) error {
			if op == "data" || calls == 0 && op != "Create" {
				return nil
			}
			if calls++; calls == step {
				return root.DeleteSnapshot(t.Context(), "/", "s")
			}
			return nil
		}
		code, _, errOut := r.run("undelete", "/d")
		r.hook = nil
		if code != 0 && (strings.Count(errOut, "\n") != 1 || !strings.Contains(errOut, "The snapshot was deleted during the restore")) {
			t.Errorf("step %d: exit %d\n%s", step, code, errOut)
		}
		for name, want := range files {
			if got, exists := r.content(name); got != want && (exists || code == 0) {
				t.Errorf("step %d: exit %d, and %s has %d bytes", step, code, name, len(got))
			}
		}
		if calls < step {
			if code != 0 || step < 5 {
				t.Fatalf("with the snapshot: exit %d after %d calls", code, calls)
			}
			return
		}
		r.ok("rm", "-rf", "/d")
	}
}
