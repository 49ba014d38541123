package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// newMirrorRig returns a rig whose local directory can hold the record of a sync.
func newMirrorRig(t *testing.T) *rig {
	r := newSyncRig(t)
	suite.Need(t, suite.Xattrs)
	r.place("/s/", "", recordedAt)
	return r
}

func TestSyncSince(t *testing.T) {
	r := newMirrorRig(t)
	for _, dir := range []string{"a", "b", "quiet/deep"} {
		r.place("/s/"+dir+"/", "", recordedAt)
		r.place("/s/"+dir+"/f", dir, recordedAt)
	}
	r.place("/s/old", "old", recordedAt)
	r.ok("snapshot", "create", "/s", "1")
	r.syncs("Copied 4 files", "/s/.snapshot/1", "file://m")
	for _, line := range []string{"mv /s/a /s/t", "mv /s/b /s/a", "mv /s/t /s/b", "rm /s/old"} {
		r.ok(strings.Fields(line)...)
	}
	r.place("/s/a/f", "B", recordedAt) // the same size and time
	r.ok("snapshot", "create", "/s", "2")
	r.expect("sync --plan --since 1 /s/.snapshot/2 file://m", 0, "rename 0 m/b -> m/a copy 1 m/a/f")
	r.local("m/quiet/deep/unseen", "")
	r.expect("sync --since 1 /s/.snapshot/2 file://m", 0, "Copied 1 file (1 B), renamed 2,")
	r.succeed(os.Remove("m/quiet/deep/unseen"))
	r.syncs("Copied 0 files", "--checksum", "--incremental", "/s/.snapshot/2", "file://m")

	r.place("/s/quiet/deep/f", "QUIET/DEEP", recordedAt)
	r.ok("snapshot", "create", "/s", "3")
	r.hook = func(op, _ string) error {
		if op == "Open" {
			return dfserr.ErrInvalid
		}
		return nil
	}
	r.expect("sync --since 2 /s/.snapshot/3 file://m", 1, "failed 1")
	r.hook = nil
	r.local("other/precious", "x")
	r.expectAll(
		typed{"sync --since 2 /s/.snapshot/3 file://m", 0, "is not known to equal any snapshot; comparing all files by checksum"},
		typed{"sync --json --since 2 /s/.snapshot/3 file://m", 0, `"incremental":true`},
		typed{"sync --since 1 /s/.snapshot/2 file://m", 0, "is a copy of the snapshot 3, not of 1"},
		typed{"sync --incremental --exclude quiet /s/.snapshot/3 file://m", 0, "other options"},
		typed{"sync --incremental /s/.snapshot/3 file://m", 0, "Copied 1 file"},
		typed{"snapshot rm /s 3", 0, "Deleted"},
		typed{"sync --since 3 /s/.snapshot/1 file://m", 0, "has been deleted"},
		typed{"sync /s file://m", 0, "Copied"},
		typed{"sync --since 1 /s/.snapshot/2 file://m", 1, "no record"},
		typed{"sync --since 1 /s/.snapshot/2 file://other", 1, "once with --delete"},
		typed{"sync --since 1 /s file://m", 1, "is not a snapshot"},
		typed{"sync --since= /s/.snapshot/2 file://m", 255, "needs the name"},
	)
	if _, err := os.Stat("other/precious"); err != nil {
		t.Errorf("a destination without a record has lost a file: %v", err)
	}
}

// churn makes random changes below /s, of which many fail. Few names make them collide.
func (r *rig) churn(rng *rand.Rand, steps int) {
	ctx, c := r.t.Context(), r.root()
	var all, dirs []string
	for step := range steps {
		if step%4 == 0 {
			tree := r.treeAt("/s")
			all, dirs = slices.Sorted(maps.Keys(tree)), nil
			for _, p := range all {
				if tree[p][0] == 'd' {
					dirs = append(dirs, p)
				}
			}
		}
		old := "/s" + all[rng.IntN(len(all))]
		fresh := path.Join("/s", dirs[rng.IntN(len(dirs))], string(rune('a'+rng.IntN(4))))
		data := []byte(strings.Repeat(fmt.Sprint(rng.IntN(10)), []int{3, 3, 3, 5000}[rng.IntN(4)]))
		switch n := rng.IntN(20); {
		case n < 4:
			_ = c.Mkdir(ctx, fresh, 0o755)
		case n < 8:
			_ = c.WriteFile(ctx, fresh, data, 0o644)
			_ = c.Chtimes(ctx, fresh, time.Time{}, recordedAt)
		case old == "/s":
		case n < 13:
			_ = c.Rename(ctx, old, fresh)
		case n < 14:
			_ = c.RemoveAll(ctx, old)
		case n < 16:
			_ = c.Link(ctx, old, fresh)
		case n < 17:
			_ = c.Symlink(ctx, "/nowhere/x", fresh)
		case n < 18:
			_ = c.Chmod(ctx, old, 0o555+os.FileMode(rng.IntN(2))*0o200)
		case n < 19:
			_ = c.Rename(ctx, old, "/outside")
		default:
			_ = c.Rename(ctx, "/outside", fresh)
		}
	}
}

// TestSyncFollowsSnapshots checks that copies equal each snapshot, without a full comparison.
func TestSyncFollowsSnapshots(t *testing.T) {
	suite.Long(t)
	r := newMirrorRig(t)
	r.ok("chmod", "777", "/")
	r.env.IDs.UID = 1001 // so that read-only directories are in the way
	rng := rand.New(rand.NewPCG(1, 2))
	r.churn(rng, 60)
	for round := range 15 {
		r.churn(rng, 12)
		r.ok("snapshot", "create", "/s", fmt.Sprint(round))
		src := fmt.Sprint("/s/.snapshot/", round)
		want := r.treeAt(src)
		for _, dst := range []string{"/m", "file://m", "file://part"} {
			args, want := []string{"sync", "--json", "--since", fmt.Sprint(round - 1), src, dst}, maps.Clone(want)
			if dst == "file://part" {
				args = append(args, "--exclude", "/a/b")
			}
			plan, out := r.ok(append(args, "--plan")...), r.ok(args...)
			if round > 0 && !strings.Contains(out, `"incremental":true`) {
				t.Fatalf("round %d to %s compares everything: %s", round, dst, out)
			}
			if copied := out[:strings.Index(out, `"deleted"`)]; dst != "file://part" && !strings.Contains(plan, copied) {
				t.Errorf("round %d to %s: the plan was\n%s and the result is %s", round, dst, plan, out)
			}
			got := r.treeAt(dst)
			if dst == "file://part" {
				excluded := func(p, _ string) bool { return strings.HasPrefix(p+"/", "/a/b/") }
				maps.DeleteFunc(want, excluded)
				maps.DeleteFunc(got, excluded)
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Fatalf("round %d to %s (-snapshot +copy):\n%s\n%s", round, dst, diff, plan)
			}
		}
	}
}

// An incremental run deleted, without --delete, the files that only a pattern had protected.
func TestSyncKeepsFormerlyExcludedFiles(t *testing.T) {
	r := newRig(t)
	for _, path := range []string{"/s/", "/s/f", "/m/", "/m/notes"} {
		r.place(path, "x", recordedAt)
	}
	r.ok("snapshot", "create", "/s", "1")
	r.expectAll(
		typed{"sync --incremental --exclude notes /s/.snapshot/1 /m", 0, "Copied 1 file"},
		typed{"sync --incremental /s/.snapshot/1 /m", 1, "once with --delete"},
		typed{"cat /m/notes", 0, "x"},
		typed{"sync --incremental --delete /s/.snapshot/1 /m", 0, "deleted 1"},
	)
}
