package main

import (
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// okAll runs command lines that must succeed.
func (r *rig) okAll(lines ...string) {
	r.t.Helper()
	for _, line := range lines {
		r.ok(strings.Fields(line)...)
	}
}

// A run that had lost its source left renamed trees under neither of their names.
func TestFailedSyncPutsRenamedEntriesBack(t *testing.T) {
	r := newMirrorRig(t)
	r.placeAll("/s/tree/sub/f", "/s/gone/orphan", "/s/z/")
	r.okAll("snapshot create /s 1", "sync /s/.snapshot/1 /m", "sync /s/.snapshot/1 file://m",
		"mv /s/tree/sub /s/tree /s/gone/orphan /s/z", "rmdir /s/gone", "snapshot create /s 2")
	r.tamper = func(reply proto.Message) {
		if list, ok := reply.(*dfsv1.ReadDirReply); ok && string(list.GetEntries().GetNames()) == "orphansubtree" {
			list.Entries.Names = nil // so the listing fails
		}
	}
	for _, dst := range []string{"/m", "file://m"} {
		r.expect("sync --incremental /s/.snapshot/2 "+dst, 1, "m/gone/orphan': cannot be put back, and is now")
		if tree := r.treeAt(dst); tree["/tree/sub/f"] == "" {
			t.Errorf("%s has only %q", dst, tree)
		}
	}
	r.tamper = nil
	r.syncs("failed 0", "--incremental", "/s/.snapshot/2", "/m")

	r.okAll("mv /s/z/sub /s/sub", "snapshot create /s 3")
	ctx, interrupt := interruptedContext()
	r.hook = func(op, _ string) error {
		if op == "Rename" {
			interrupt()
		}
		return nil
	}
	r.runContext(ctx, "sync", "--incremental", "/s/.snapshot/3", "/m")
	r.wantContent("/m/z/sub/f", "/s/tree/sub/f")
	if names := strings.Join(r.names(), " "); strings.Contains(names, transfer.TemporaryMark) {
		t.Errorf("an interrupted run has left %s", names)
	}
}

func TestSyncKeepsRenamedEntriesOfLivingRun(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.placeAll("/s/a", "/other/g")
		r.okAll("snapshot create /s 1", "sync /s/.snapshot/1 /m", "mv /s/a /s/b", "snapshot create /s 2")
		var renames atomic.Int64
		var other sync.WaitGroup
		r.hook = func(op, _ string) error {
			if op == "Rename" && renames.Add(1) == 2 { // the entry is about to leave the temporary directory
				other.Go(func() { r.expect("sync -f --delete /other /m", 0, "deleted 0") })
				time.Sleep(1500 * time.Millisecond)
			}
			return nil
		}
		r.expect("sync --incremental /s/.snapshot/2 /m", 0, "renamed 1")
		other.Wait()
	})
}

// An older tree in the place of the source overwrote the newer files of the copy.
func TestSyncRefusesOlderFilesOfAnotherSource(t *testing.T) {
	r := newRig(t)
	r.placeAll("/s/z/f", "/old/a", "/old/z/f", "/dirs/z/f/", "/new/z/")
	r.place("/s/z/f", "newer", recordedAt.Add(time.Hour))
	r.place("/new/z/f", "newest", recordedAt.Add(2*time.Hour))
	r.okAll("snapshot create /s 1", "snapshot create /old 1", "snapshot create /new 1")
	for _, dst := range []string{"/m", "/n", "/o"} {
		r.ok("sync", "/s/.snapshot/1", dst)
	}
	for _, source := range []string{"--incremental /old/.snapshot/1", "--delete /old/.snapshot/1", "--plan /old", "/old", "/dirs"} {
		r.changesNothing("/m", typed{"sync " + source + " /m", 1, "`/m/z/f': is newer"})
	}
	r.okAll("mkdir /rebuilt", "snapshot create /rebuilt 1", "sync /rebuilt /m")
	r.expect("sync --incremental /rebuilt/.snapshot/1 /m", 1, "once with --delete")
	r.changesNothing("/m", typed{"sync /old /m", 1, "is newer"})
	r.syncs("Copied 2 files", "-f", "/old", "/m")
	r.syncs("Copied 1 file", "--incremental", "/new/.snapshot/1", "/n")
	r.place("/s/z/f", "set back", recordedAt)
	r.syncs("Copied 1 file", "/s", "/o")
}

// A directory that the source had renamed lost its quota or its policy without a message.
func TestSyncKeepsDirectoriesWithSettings(t *testing.T) {
	r := newRig(t)
	r.placeAll("/s/f", "/d/old/limited/f", "/d/old/placed/f")
	r.okAll("quota set --space 1G /d/old/limited", "policy set /d/old/placed --replication 2")
	r.changesNothing("/d/old",
		typed{"sync --plan --delete /s /d", 1, "`/d/old/limited': would be deleted with its quota"},
		typed{"sync --delete /s /d", 1, "`/d/old/placed': would be deleted with its storage policy"},
		typed{"sync --delete --trash /s /d", 1, "failed 2"},
	)
	r.expect("sync --delete -f /s /d", 0, "`/d/old/limited': its quota is deleted with it")
}

// The kernel's error for a directory with entries also matches fs.ErrExist.
func TestDescribeNotEmpty(t *testing.T) {
	if got := cli.Describe(&fs.PathError{Err: dfserr.Errno(dfserr.ErrNotEmpty)}); got != "Directory is not empty" {
		t.Error(got)
	}
}

// An incremental run read the attributes of all files beside a changed one.
func TestIncrementalSyncSkipsSiblings(t *testing.T) {
	r, far := newTwoRigs(t)
	tag := func(path, value string) {
		r.succeed(far.root().Setxattr(t.Context(), path, "user.k", []byte(value), client.XattrSet))
	}
	for i := range suite.Effort(30, 1000) {
		far.placeAll(fmt.Sprint("/s/", i))
		tag(fmt.Sprint("/s/", i), "old")
	}
	far.okAll("ln /s/0 /s/link", "snapshot create /s 1")
	r.okAll("sync -p dfs://far/s/.snapshot/1 /m")
	tag("/s/0", "new")
	far.okAll("snapshot create /s 2")
	var calls atomic.Int64
	far.hook = func(string, string) error { calls.Add(1); return nil }
	if r.okAll("sync -p --incremental --bwlimit 50M dfs://far/s/.snapshot/2 /m"); calls.Load() > 50 {
		t.Errorf("one changed file takes %d calls to the source", calls.Load())
	}
	for _, name := range []string{"/m/0", "/m/link"} {
		r.expect("getfattr -d "+name, 0, `user.k="new"`)
	}
}

// A path in the source's diff could lead out of the destination.
func TestSyncChecksPathsOfDiff(t *testing.T) {
	r := newRig(t)
	r.placeAll("/s/a", "/outside")
	r.okAll("snapshot create /s 1", "sync /s/.snapshot/1 /m", "mv /s/a /s/b", "snapshot create /s 2")
	r.tamper = func(reply proto.Message) {
		diff, _ := reply.(*dfsv1.DiffSnapshotsReply)
		for _, c := range diff.GetChanges() {
			if string(c.GetOldPath()) == "a" {
				c.OldPath = []byte("../outside")
			}
		}
	}
	r.changesNothing("/", typed{"sync --incremental /s/.snapshot/2 /m", 1, "invalid path"})
}

// The partial file of a dead run kept the next one out of a quota.
func TestSyncRemovesPartialFilesOfDeadRuns(t *testing.T) {
	for _, operands := range []string{"/s /q", "/s/f /q", "/s/f /q/f"} {
		bubble.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.placeAll("/s/", "/q/")
			r.place("/s/f", bytesOf(dfs.MiB), recordedAt)
			r.okAll("quota set --space 5M /q")
			var dead atomic.Bool
			r.hook = func(op, _ string) error {
				if op == "Rename" || dead.Load() {
					dead.Store(true)
					return dfserr.ErrInvalid
				}
				return nil
			}
			r.expect("sync -p "+operands, 1, "cannot remove this incomplete copy")
			r.hook = nil
			r.changesNothing("/q", typed{"sync --plan " + operands, 0, "Would copy 1 file"})
			r.expect("sync --max-delete 0 "+operands, 0, "Copied 1 file")
			r.noLeftovers()
		})
	}
}

func TestSyncKeepsPartialFilesOfLivingRuns(t *testing.T) {
	for dst, flags := range map[string]string{"/d": "", "/e": "--delete", "file://" + t.TempDir(): "", "file://" + t.TempDir(): "--delete"} {
		bubble.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.placeAll("/s/", "/other/g")
			r.place("/s/f", bytesOf(2*dfs.MiB), recordedAt)
			var stopped atomic.Bool
			copying, resume := make(chan struct{}), make(chan struct{})
			r.hook = func(op, _ string) error {
				if op == "data" {
					if !stopped.Swap(true) {
						close(copying)
					}
					<-resume
				}
				return nil
			}
			var runs sync.WaitGroup
			runs.Go(func() { r.expect("sync /s "+dst, 0, "Copied 1 file") })
			<-copying
			partial := ""
			for name := range r.treeAt(dst) {
				partial = max(partial, name)
			}
			time.AfterFunc(5*time.Second, func() { close(resume) })
			r.expect("sync "+flags+" /other "+dst, 0, "Copied 1 file")
			runs.Wait()

			r.ok("sync", "/other/g", dst+partial) // as if the first run had died
			r.okAll("mkdir /elsewhere", "sync /other/g /elsewhere"+partial)
			r.expect("sync /other /elsewhere", 0, "--delete removes it")
			r.expect("sync /other "+dst, 0, "removed this incomplete copy")
			r.ok("sync", "/other/g", dst+partial)
			r.expect("sync --delete /other "+dst, 0, "deleted 2")
		})
	}
}
