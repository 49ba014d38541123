package main

import (
	"errors"
	"testing"
	"time"

	"dfs/client"
)

// A command that refuses one of its arguments changes nothing. The typical causes are a value with
// a space in it, and an option with one dash after the operands.
func TestBadArgumentChangesNothing(t *testing.T) {
	r := newRig(t)
	r.place("/d/", "", recordedAt)
	r.place("/d/f", "old", recordedAt)
	r.ok("snapshot", "create", "/d", "s")
	r.place("/d/f", "the new text", recordedAt)
	r.staged.report = healthy(r.now, 2)
	r.staged.report.Servers[1].State = "dead"
	r.expectAll(
		typed{"undelete -f --at 2026-11-23 02:00 /d/f", 1, "02:00"},
		typed{"cat /d/f", 0, "the new text"},
		typed{"mkdir /d/[2026]", 1, `write \[`},
		typed{"ls /d/a[1", 1, `write \[`},
		typed{`mkdir /d/\[2026]`, 0, ""},
		typed{"snapshot rm /d s -plan", 1, "The snapshot -plan does not exist"},
		typed{"snapshot rm /d/.snapshot/s /d/f", 1, "is not a snapshot"},
		typed{"snapshot rm /d/.snapshot/s /d/.snapshot/t*", 1, "No such file"},
		typed{"snapshot ls /d", 0, "/d/.snapshot/s"},
		typed{"admin forget s2 -plan", 1, "-plan"},
		typed{"admin forget s2 s2", 0, "Forgot"},
		typed{"admin token --revoke abc --for 1h", 255, "no other arguments"},
	)
	if code, out, _ := r.run("admin", "revert", "/d/f", "-plan"); code != 1 || out != "" {
		t.Errorf("revert went on after a bad path: exit %d, %s", code, out)
	}
	if code, _, errOut := r.run("admin", "masters", "lead", ""); code != 255 {
		t.Errorf("an empty name of a master: exit %d, %s", code, errOut)
	}
	key, _, err := r.root().AccessKeys().Create(t.Context(), client.KeyOptions{Life: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	r.expectAll(typed{"key remove " + key.ID + " nightly", 1, "Expected a key id"}, typed{"key list", 0, key.ID})
}

// A schedule does not delete a snapshot that has been renamed.
func TestRenamingKeepsASnapshot(t *testing.T) {
	r := newRig(t)
	r.place("/d/", "", recordedAt)
	r.ok("snapshot", "schedule", "/d", "--every", "1w", "--keep", "1")
	var all []client.Snapshot
	eventually(t, func() (err error) {
		if all, _, err = r.root().Snapshots(t.Context(), "/d"); len(all) == 0 {
			return errors.New("the schedule has taken no snapshot")
		}
		return err
	})
	r.expectAll(
		typed{"snapshot rename /d " + all[0].Name + " good", 0, "to good under /d Its schedule will not delete it"},
		typed{"snapshot ls --json /d", 0, `"name":"good","path":"/d/.snapshot/good","protected":true`},
	)
	if now, _, err := r.root().Snapshots(t.Context(), "/d"); err != nil || now[0].Every != 0 {
		t.Errorf("the snapshots are %+v, %v", now, err)
	}
}
