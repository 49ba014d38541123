package fscmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
	"dfs/internal/onclient/trashcan"
	"dfs/internal/trash"
)

// safelyLimit is how many files `rm -safely` removes without asking.
const safelyLimit = 100

func runRm(ctx context.Context, sh *shell.Shell, args []string) error {
	recursive := sh.Opts.On("r") || sh.Opts.On("R")
	force := sh.Opts.On("f")
	if force {
		args = dropUnmatched(ctx, sh, args)
	}
	missing := func(o shell.Operand) error {
		if force {
			return nil
		}
		return cli.Failure(o.Shown, fs.ErrNotExist)
	}
	can, err := trashFor(ctx, sh)
	if err != nil {
		return err
	}
	return sh.EachItem(ctx, expandSparingTrash(ctx, sh, args), missing, func(o shell.Operand) error {
		if err := deletecheck.CheckRemoval(o); err != nil {
			return err
		}
		if o.IsDir() && !recursive {
			return cli.Failure(o.Shown, dfserr.ErrIsDir)
		}
		if can != nil {
			switch to, err := can.Put(ctx, o.Path); {
			case errors.Is(err, dfserr.ErrNotEmpty): // it has snapshots, so -skipTrash would fail too
				return err
			case errors.Is(err, trashcan.ErrNotRemovable):
				return cli.Failuref(o.Shown, "Failed to move to trash: %s", trashcan.ErrNotRemovable)
			case err != nil:
				return cli.Failuref(o.Shown, "Failed to move to trash: %s. Consider using -skipTrash option", cli.Describe(err))
			case to != "":
				trashed(sh, o, to)
				return nil
			}
		}
		if !o.IsDir() {
			if err := sh.FS.Remove(ctx, o.Path); err != nil {
				return err
			}
			deleted(sh, o)
			return nil
		}
		if sh.Opts.On("safely") {
			s, err := summarize(ctx, sh, o)
			if err != nil {
				return err
			}
			if s.Files > safelyLimit && !confirm(ctx, sh, fmt.Sprintf("Proceed deleting %d files?", s.Files)) {
				sh.Notify("Delete aborted at user request.\n")
				return nil
			}
		}
		if err := sh.FS.RemoveAll(ctx, o.Path); err != nil {
			return err
		}
		deleted(sh, o)
		return nil
	})
}

// trashFor returns the trash that rm must use, or nil if rm deletes immediately.
func trashFor(ctx context.Context, sh *shell.Shell) (*shell.Trash, error) {
	if sh.Opts.On("skipTrash") {
		return nil, nil
	}
	if interval, err := sh.TrashInterval(ctx); err != nil || interval == 0 {
		return nil, err
	}
	return sh.Trash()
}

// expandSparingTrash expands the arguments. A pattern matches a trash, or anything in one, only if
// it has the trash's name as a component, because rm deletes those paths for good.
func expandSparingTrash(ctx context.Context, sh *shell.Shell, args []string) (all []shell.Operand) {
	resolved := map[string]string{}
	for _, arg := range args {
		matches, err := deletecheck.Removals(ctx, sh, arg)
		sh.Fail(err)
		if !shell.HasMeta(arg) || slices.Contains(strings.Split(arg, "/"), trash.Dir) {
			all = append(all, matches...)
			continue
		}
		skipped := false
		for _, o := range matches {
			switch in, err := sh.InTrash(ctx, o.Path, resolved); {
			case err != nil:
				sh.Fail(cli.WithPath(o.Shown, err))
			case !in:
				all = append(all, o)
			case !skipped:
				skipped = true
				sh.Notify("%s: skipping %s: a pattern matches the trash only if it spells out %s", sh.As, o.Shown, trash.Dir)
			}
		}
	}
	return all
}

// dropUnmatched leaves out patterns that match nothing.
func dropUnmatched(ctx context.Context, sh *shell.Shell, args []string) []string {
	var kept []string
	for _, arg := range args {
		if shell.HasMeta(arg) {
			if _, err := deletecheck.Removals(ctx, sh, arg); errors.Is(err, fs.ErrNotExist) {
				continue
			}
		}
		kept = append(kept, arg)
	}
	return kept
}

func deleted(sh *shell.Shell, o shell.Operand) {
	if sh.JSON {
		sh.PrintJSON(map[string]string{"deleted": o.Shown})
		return
	}
	sh.Printf("Deleted %s\n", o.Shown)
}

// trashed reports a move to the trash. Scripts get no text, because HDFS only logs the move.
func trashed(sh *shell.Shell, o shell.Operand, to string) {
	switch {
	case sh.JSON:
		sh.PrintJSON(map[string]string{"deleted": o.Shown, "trash": to})
	case sh.Env.ErrIsTerminal:
		sh.Notify("Moved %s to the trash at %s", o.Shown, to)
	}
}

// confirm asks a question on standard error and reads the answer from standard input.
func confirm(ctx context.Context, sh *shell.Shell, question string) bool {
	fmt.Fprintf(sh.Env.Err, "%s (Y or N) ", question)
	line, _ := bufio.NewReader(cli.InterruptibleReader{Ctx: ctx, R: sh.Env.In}).ReadString('\n')
	answer := strings.ToLower(strings.TrimSpace(line))
	return answer == "y" || answer == "yes"
}
