package snapcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/guard"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/trash"
	"dfs/internal/wording"
)

func runRestore(ctx context.Context, sh *shell.Shell, args []string) error {
	sources, err := guard.Expand(ctx, sh, args[0], false)
	if err != nil {
		return err
	}
	var dst shell.Operand
	if len(args) > 1 {
		if dst, err = guard.Destination(ctx, sh, args[1]); err == nil {
			err = transfer.CheckDestination(ctx, sh, dst, len(sources), true)
		}
		if err != nil {
			return err
		}
	}
	return sh.EachItem(ctx, sources, nil, func(src shell.Operand) error {
		isMatch := shell.HasMeta(args[0]) && src.Path != shell.Locate(sh.Env, args[0]).Path
		switch {
		case len(args) == 1:
			return putBack(ctx, sh, src.Path, "")
		case dst.IsDir() && (!src.IsDir() || isMatch):
			return restore(ctx, sh, restoration{src: src.Path, dst: dst.Within(src.Base()).Path})
		}
		return restore(ctx, sh, restoration{src: src.Path, dst: dst.Path})
	})
}

func runUndelete(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	var at time.Time
	if text, ok := sh.Opts["at"]; ok {
		if at, err = parseMoment(text, sh.Env.Now().In(sh.Env.Zone)); err != nil {
			return err
		}
	}
	sources, named := make([]string, len(args)), make([]string, len(args))
	for i, arg := range args {
		o, err := shell.Literal(sh.Env, arg)
		if err == nil {
			named[i] = o.Path
			sources[i], err = newestVersion(ctx, sh, o, at)
		}
		if sh.Fail(err); ctx.Err() != nil {
			break
		}
	}
	if sh.Failed { // the bad path may be a part of the time, and the others would get the wrong version
		return nil
	}
	for i, src := range sources {
		if sh.Fail(putBack(ctx, sh, src, named[i])); ctx.Err() != nil {
			break
		}
	}
	return nil
}

// newestVersion returns the path of o in the newest snapshot that has it.
func newestVersion(ctx context.Context, sh *shell.Shell, o shell.Operand, at time.Time) (string, error) {
	info, err := sh.FS.Lstat(ctx, o.Path)
	if err == nil && client.InSnapshot(info.Inode) {
		return "", cli.Failuref(o.Shown, "is in a snapshot; to restore this version, use 'dfs snapshot restore'")
	}
	missing := errors.Is(err, fs.ErrNotExist)
	hiding, err := sh.FS.Admin().ShadowingEntries(ctx, o.Path)
	if err != nil {
		return "", cli.Explain(o.Shown, err)
	}
	for _, entry := range hiding { // a hidden snapshot may also have a newer version than the others
		warnOfShadow(sh, entry)
	}
	trashed := ""
	if can, refusal := sh.Trash(); refusal == nil && missing {
		trashed, _ = can.Find(ctx, o.Path) // it is only a hint
	}
	for v, err := range sh.FS.Versions(ctx, o.Path, at) {
		if err != nil {
			return "", cli.Explain(o.Shown, err)
		}
		if trashed != "" {
			sh.Notify("%s: %s is also in the trash, which may have a newer version: %s", sh.As, o.Shown, wording.QuoteOperand(trashed))
		}
		return v.Path, nil
	}
	switch {
	case len(hiding) > 0:
		return "", cli.Failuref(o.Shown, "The hidden snapshots were not searched, and no other has this path")
	case trashed != "":
		command := fmt.Sprintf("dfs mv %s %s", wording.QuoteOperand(trashed), wording.QuoteOperand(o.Path))
		if _, err := sh.FS.Stat(ctx, shell.ParentOf(o.Path)); errors.Is(err, fs.ErrNotExist) {
			command = fmt.Sprintf("dfs mkdir -p %s && %s", wording.QuoteOperand(shell.ParentOf(o.Path)), command)
		}
		return "", cli.Failuref(o.Shown, "No snapshot has this path, but the trash does; to restore it, run: %s", command)
	case shell.HasMeta(o.Shown):
		return "", cli.Failuref(o.Shown, "No snapshot has this path; undelete does not expand patterns, but 'dfs snapshot restore' does")
	case !at.IsZero():
		return "", cli.Failuref(o.Shown, "No snapshot that was taken up to %s has this path", sh.LocalTime(at))
	}
	return "", cli.Failuref(o.Shown, "No snapshot has this path")
}

// putBack restores src in its old place. named is the user's path for that, if there is one.
func putBack(ctx context.Context, sh *shell.Shell, src, named string) error {
	in, ok, err := sh.FS.LocateSnapshot(ctx, src)
	if err != nil {
		return cli.WithPath(src, err)
	}
	if ok && sh.Opts.On("f") {
		if err := guard.New(sh).CheckRestore(ctx, src, cmp.Or(named, in.Live())); err != nil {
			return err
		}
	}
	return restore(ctx, sh, restoration{src: src, shown: in.Live()})
}

// restoration is one source of a restore.
type restoration struct {
	src, dst string // dst is empty for the old place
	shown    string // the destination in messages
	rollback bool
	deleted  int64 // by the first step of a rollback
}

// restore restores one source, and prints the totals.
func restore(ctx context.Context, sh *shell.Shell, r restoration) error {
	src, shown := r.src, cmp.Or(r.shown, r.dst)
	update, stop := transfer.ShowProgress(ctx, sh, func(ctx context.Context) int64 {
		s, _ := sh.FS.Client.Summary(ctx, src) // the restore reports what cannot be read
		return s.Length
	})
	failed := 0
	totals, err := sh.FS.Restore(ctx, src, r.dst, client.RestoreOptions{
		Replace:  sh.Opts.On("f") || r.rollback,
		MakeRoom: r.rollback,
		Skip:     func(p string) bool { return r.rollback && !trash.Contains(r.dst) && trash.Contains(p) },
		Progress: func(t client.RestoreTotals) { update(t.Files, t.Adopted+t.Copied) },
		Failed: func(err error) error {
			if transfer.Fatal(err) {
				return err
			}
			failed++
			sh.Fail(restoreError(src, err))
			return nil
		},
	})
	stop()
	sh.Stored = func() string {
		return "restored " + wording.Count(totals.Files, "file") + "; run the command again to continue"
	}
	if err != nil {
		return restoreError(src, err)
	}
	if totals.Incomplete > 0 {
		sh.Notify("%s: warning: only root can restore the owner, group, flags or some attributes of %s", sh.As, wording.Count(totals.Incomplete, "file"))
	}
	line, text := shell.Object{
		"files": totals.Files, "directories": totals.Directories, "kept": totals.Kept, "unchanged": totals.Unchanged, "failed": failed,
		"incomplete": totals.Incomplete, "reused_bytes": totals.Adopted, "copied_bytes": totals.Copied,
	}, summaryOf(totals, failed)
	if r.rollback {
		line["deleted"], text = r.deleted, fmt.Sprintf("%s; deleted %d", text, r.deleted)
	}
	if sh.JSON {
		sh.PrintJSON(line.WithPath("path", shown).WithPath("source", src))
		return nil
	}
	sh.Printf("Restored %s from %s: %s\n", shown, src, text)
	return nil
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
	return cli.WithPath(src, err)
}
