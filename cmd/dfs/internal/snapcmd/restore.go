package snapcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/trash"
	"dfs/internal/wording"
)

func runRestore(ctx context.Context, sh *shell.Shell, args []string) error {
	sources, err := deletecheck.Expand(ctx, sh, args[0], false)
	if err != nil {
		return err
	}
	var dst shell.Operand
	if len(args) > 1 {
		if dst, err = deletecheck.Destination(ctx, sh, args[1]); err == nil {
			err = transfer.CheckDestination(ctx, sh, dst, len(sources), true)
		}
		if err != nil {
			return err
		}
	}
	asName, _ := sh.Locate(ctx, args[0]) // Expand has met any error that matters
	return sh.EachItem(ctx, sources, nil, func(src shell.Operand) error {
		isMatch := shell.HasMeta(args[0]) && src.Path != asName.Path
		switch {
		case len(args) == 1:
			return putBack(ctx, sh, restoration{src: src.Path}, "")
		case dst.IsDir() && (!src.IsDir() || isMatch):
			return restore(ctx, sh, restoration{src: src.Path, dst: dst.Within(src.Base()).Path})
		}
		return restore(ctx, sh, restoration{src: src.Path, dst: dst.Path})
	})
}

// putBack restores r.src in its old place. named is the user's path for that, if there is one.
func putBack(ctx context.Context, sh *shell.Shell, r restoration, named string) error {
	in, ok, err := sh.FS.LocateSnapshot(ctx, r.src)
	if err != nil {
		return cli.WithPath(r.src, err)
	}
	if ok && sh.Opts.On("f") {
		if err := deletecheck.New(sh).CheckRestore(ctx, r.src, cmp.Or(named, in.Live())); err != nil {
			return err
		}
	}
	r.shown = in.Live()
	return restore(ctx, sh, r)
}

// restoration is one source of a restore.
type restoration struct {
	src, dst string // dst is empty for the old place
	shown    string // the destination in messages
	rollback bool
	deleted  int64 // by the first step of a rollback
	// completed, if not nil, is called before the totals are printed. It may add to the line of
	// --json.
	completed func(totals client.RestoreTotals, line shell.Object)
}

// maxReopenedNames bounds the warnings that name an entry which a restore has opened to more users.
const maxReopenedNames = 20

// restore restores one source, and prints the totals.
func restore(ctx context.Context, sh *shell.Shell, r restoration) error {
	src, shown := r.src, cmp.Or(r.shown, r.dst)
	update, stop := transfer.ShowProgress(ctx, sh, func(ctx context.Context) int64 {
		s, _ := sh.FS.Client.Summary(ctx, src) // the restore reports what cannot be read
		return s.Length
	})
	failed, reopened := 0, 0
	totals, err := sh.FS.Restore(ctx, src, r.dst, client.RestoreOptions{
		Replace:     sh.Opts.On("f") || r.rollback,
		MakeRoom:    r.rollback,
		Skip:        func(p string) bool { return r.rollback && !trash.Contains(r.dst) && trash.Contains(p) },
		Progress:    func(t client.RestoreTotals) { update(t.Files, t.Adopted+t.Copied) },
		NotRestored: func(path, what string) { sh.Notify("%s: warning: `%s': %s", sh.As, path, what) },
		Reopened: func(path string) {
			if reopened++; reopened <= maxReopenedNames {
				sh.Notify("%s: warning: `%s': more users can read it than before, because it has the snapshot's permissions again", sh.As, path)
			}
		},
		Failed: func(err error) error {
			if transfer.Fatal(err) || lostSnapshot(ctx, sh, src, err) {
				return err
			}
			failed++
			sh.Fail(restoreError(src, err))
			return nil
		},
	})
	stop()
	if reopened > maxReopenedNames {
		sh.Notify("%s: warning: more users can also read %s", sh.As, wording.Count(int64(reopened-maxReopenedNames), "other file"))
	}
	sh.Stored = func() string {
		return "restored " + wording.Count(totals.Files, "file") + "; run the command again to continue"
	}
	if lostSnapshot(ctx, sh, src, err) {
		return cli.Failuref(src, "The snapshot was deleted during the restore, after %s", wording.Count(totals.Files, "file"))
	}
	if err != nil {
		return restoreError(src, err)
	}
	if totals.Incomplete > 0 {
		sh.Notify("%s: warning: only root can restore the owner, group, flags or some attributes of %s", sh.As, wording.Count(totals.Incomplete, "file"))
	}
	if totals.LeftLinks > 0 {
		sh.Notify("%s: warning: the replaced files had %s elsewhere, and those still lead to the replaced contents", sh.As, wording.Count(totals.LeftLinks, "hard link"))
	}
	line, text := shell.Object{
		"left_links": totals.LeftLinks, "files": totals.Files, "directories": totals.Directories, "kept": totals.Kept, "unchanged": totals.Unchanged, "failed": failed,
		"incomplete": totals.Incomplete, "reused_bytes": totals.Adopted, "copied_bytes": totals.Copied,
		"not_restored": totals.NotRestored, "reopened": totals.Reopened,
	}, summaryOf(totals, failed)
	if r.rollback {
		line["deleted"], text = r.deleted, fmt.Sprintf("%s; deleted %d", text, r.deleted)
	}
	if r.completed != nil {
		r.completed(totals, line)
	}
	if sh.JSON {
		sh.PrintJSON(line.WithPath("path", shown).WithPath("source", src))
		return nil
	}
	sh.Printf("Restored %s from %s: %s\n", shown, src, text)
	return nil
}

// lostSnapshot reports whether a restore has failed because its snapshot was deleted. History can
// end at any moment.
func lostSnapshot(ctx context.Context, sh *shell.Shell, src string, err error) bool {
	if !errors.Is(err, client.ErrStaleInode) {
		return false
	}
	_, err = sh.FS.Lstat(ctx, src) // A removed destination is stale too.
	return errors.Is(err, fs.ErrNotExist)
}

func summaryOf(t client.RestoreTotals, failed int) string {
	text := fmt.Sprintf("%s (%s reused, %s copied)", wording.Count(t.Files, "file"), wording.Size(t.Adopted), wording.Size(t.Copied))
	if t.Unchanged > 0 {
		text += fmt.Sprintf(", %d unchanged", t.Unchanged)
	}
	if failed > 0 {
		text += fmt.Sprintf(", %d failed", failed)
	}
	if t.Kept > 0 {
		text += "; kept " + wording.Count(t.Kept, "existing file") + " (-f replaces those that differ)"
	}
	return text
}

// restoreError names the path that an error of a restore concerns, or else src.
func restoreError(src string, err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		src = e.Path
	}
	if errors.Is(err, fs.ErrExist) {
		return cli.Failuref(src, "File exists; use -f to replace it")
	}
	if client.QuotaMessage(err) != "" { // Its words name only the directory.
		return &cli.OperandError{Path: src, Text: cli.Describe(err), Err: err}
	}
	if errors.Is(err, fs.ErrPermission) {
		return cli.Explain(src, err)
	}
	return cli.WithPath(src, err)
}
