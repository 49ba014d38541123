package admin

import (
	"context"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

func lossesVerb() *shell.Verb {
	return &shell.Verb{
		Name: "losses", Parent: "admin", Usage: "[--clear] [<path> ...]",
		Short: "List the files that have lost writes in a power failure or a revert",
		Long: `The command lists the files at or below each path, by default /. It prints when the loss was accepted, and the file's size in bytes before and just after it. LOST is 'end' if the file was only cut short, and 'inside' if it has holes or earlier bytes in place of lost writes. Files that cannot be read are listed by 'dfs admin fsck' instead.
'dfs admin health' warns while any file is listed. A file leaves the list when it is deleted, replaced, or truncated to size 0. Acknowledge the others with --clear, which changes no file. The command needs an administrator.

Examples:
  dfs admin losses
  dfs admin losses --clear /scratch`,
		Flags:      []shell.Flag{{Name: "clear", Help: "take the files off the list, instead of printing them"}},
		PrintsJSON: true, Report: true, Run: runLosses,
	}
}

func runLosses(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) == 0 {
		args = []string{"/"}
	}
	items, err := sh.ExpandExisting(ctx, args, true, nil)
	if err != nil {
		return err
	}
	if sh.Opts.On("clear") {
		return sh.EachItem(ctx, items, nil, func(o shell.Operand) error { return clearLosses(ctx, sh, o) })
	}
	first := true
	err = sh.EachItem(ctx, items, nil, func(o shell.Operand) error {
		return sh.FS.Cluster.Losses(ctx, o.Path, func(l client.Loss) error {
			printLoss(sh, l, first)
			first = false
			return nil
		})
	})
	if err == nil && first && !sh.Failed && !sh.JSON {
		sh.Printf("No file is listed as having lost writes\n")
	}
	return err
}

// printLoss uses fixed columns, so that a long list need not be kept in memory.
func printLoss(sh *shell.Shell, l client.Loss, first bool) {
	if sh.JSON {
		sh.PrintJSON(shell.Object{
			"inode": uint64(l.Inode), "time": l.At.UTC().Format(time.RFC3339Nano), "old_length": l.OldSize, "length": l.Size, "inside": l.Inside,
		}.WithPath("path", l.Path))
		return
	}
	const row = "%-19s  %13v  %13v  %-6s  %s\n"
	if first {
		sh.Printf(row, "TIME", "SIZE BEFORE", "SIZE AFTER", "LOST", "PATH")
	}
	lost, before := "end", any(l.OldSize)
	switch {
	case l.Inside:
		lost = "inside"
	case l.OldSize == l.Size: // only the lost replicas knew where the file ended
		before = "unknown"
	}
	sh.Printf(row, sh.LocalTime(l.At), before, l.Size, lost, l.Path)
}

func clearLosses(ctx context.Context, sh *shell.Shell, o shell.Operand) error {
	files, err := sh.FS.Cluster.ClearLosses(ctx, o.Path)
	switch {
	case err != nil:
	case sh.JSON:
		sh.PrintJSON(shell.Object{"cleared": files}.WithPath("path", o.Shown))
	default:
		sh.Printf("%s: cleared the losses of %s\n", o.Shown, wording.Count(files, "file"))
	}
	return err
}
