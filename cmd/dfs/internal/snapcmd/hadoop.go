package snapcmd

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/hadoop"
)

// This file has the commands whose output in HDFS differs from that of `dfs snapshot`.

func runSnapshotDiff(ctx context.Context, sh *shell.Shell, args []string) error {
	c, err := compare(ctx, sh, args)
	if err != nil {
		return err
	}
	side := func(name string) string {
		if name == "" {
			return "current directory"
		}
		return "snapshot " + name
	}
	sh.Printf("Difference between %s and %s under directory %s:\n", side(c.from), side(c.to), c.dir.Path)
	for _, change := range c.changes {
		printChange(sh, change, cmp.Or(change.OldPath, change.NewPath)) // HDFS names a modified file by its old path
	}
	sh.Printf("\n")
	return nil
}

func runLsSnapshot(ctx context.Context, sh *shell.Shell, args []string) error {
	dir, err := deletecheck.LiveDir(ctx, sh, args[0])
	if err != nil {
		return err
	}
	all, _, err := sh.FS.Snapshots(ctx, dir.Path)
	if err != nil {
		return cli.Explain(dir.Shown, err)
	}
	var rows [][]string
	for _, s := range all {
		rows = append(rows, append(statusCells(sh, &s.Info.Attr, s.Time), strconv.FormatUint(uint64(s.ID), 10), "ACTIVE", pathOf(dir.Path, s.Name)))
	}
	printStatuses(sh, rows)
	return nil
}

func runLsSnapshottableDir(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) > 0 {
		return cli.Usagef("Too many arguments: expected 0 but got %d", len(args))
	}
	dirs, err := sortedDirectories(ctx, sh)
	if err != nil {
		return err
	}
	var rows [][]string
	for _, d := range dirs {
		rows = append(rows, append(statusCells(sh, &d.Info.Attr, d.Info.Attr.Mtime), strconv.Itoa(d.Snapshots), strconv.Itoa(hadoop.SnapshotQuota), d.Path))
	}
	printStatuses(sh, rows)
	return nil
}

// statusCells returns the columns with which both lists begin. The zeros are a directory's
// replication and length.
func statusCells(sh *shell.Shell, a *client.Attr, at time.Time) []string {
	return []string{cli.ModeText(a.Mode), "0", sh.Env.Names.User(a.UID), sh.Env.Names.Group(a.GID), "0", at.In(sh.Env.Zone).Format("2006-01-02 15:04")}
}

// printStatuses prints rows in columns that are one space apart, or an empty line if there are
// none. Only the owner and the group are aligned left.
func printStatuses(sh *shell.Shell, rows [][]string) {
	const owner, group = 2, 3
	widths := map[int]int{}
	for _, row := range rows {
		for i, cell := range row[:len(row)-1] {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	for _, row := range rows {
		for i, cell := range row {
			row[i] = cli.Pad(cell, widths[i], i != owner && i != group)
		}
		sh.Printf("%s\n", strings.Join(row, " "))
	}
	if len(rows) == 0 {
		sh.Printf("\n")
	}
}
