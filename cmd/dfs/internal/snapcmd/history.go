package snapcmd

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

func runHistory(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) == 0 {
		return printHistory(ctx, sh)
	}
	action, dirs := strings.ToLower(args[0]), args[1:]
	if action != "on" && action != "off" && (action != "clear" || len(dirs) > 0) {
		return cli.Usagef("Expected on or off, with or without a directory, or clear")
	}
	if err := sh.RequireSuperuser(); err != nil {
		return err
	}
	switch action {
	case "on":
		return startHistory(ctx, sh, dirs)
	case "off":
		return endHistory(ctx, sh, dirs)
	}
	deleted, err := sh.FS.Admin().DeleteHistory(ctx)
	switch {
	case err != nil:
		return cli.Explain("history", err)
	case sh.JSON:
		sh.PrintJSON(shell.Object{"deleted": deleted})
	default:
		sh.Printf("Deleted %s of history. Other snapshots and backups may still have the data.\n", wording.Count(deleted, "snapshot"))
	}
	return nil
}

func startHistory(ctx context.Context, sh *shell.Shell, args []string) error {
	dir, err := deletecheck.LiveDir(ctx, sh, append(args, "/")[0])
	if err != nil {
		return err
	}
	if err := cli.StartHistory(ctx, sh.FS.Client, dir.Path); err != nil {
		return cli.Explain(dir.Shown, err)
	}
	if !sh.JSON {
		sh.Printf("%s has history: 'dfs undelete' can now bring back what is removed or overwritten there.\n", dir.Shown)
	}
	return nil
}

// endHistory removes the schedules of history of a directory, or else of all.
func endHistory(ctx context.Context, sh *shell.Shell, args []string) error {
	dirs, err := historyDirs(ctx, sh)
	if err != nil {
		return cli.Explain("history", err)
	}
	if len(args) > 0 {
		dir, err := deletecheck.LiveDir(ctx, sh, args[0])
		if err != nil {
			return err
		}
		_, about, err := sh.FS.AllSnapshots(ctx, dir.Path)
		if err != nil {
			return cli.Explain(dir.Shown, err)
		}
		if dirs = slices.DeleteFunc(dirs, func(d client.SnapshotDir) bool { return d.Path != about.Path }); len(dirs) == 0 {
			return cli.Failuref(dir.Shown, "has no history of its own; 'dfs snapshot history' lists the directories that have")
		}
	}
	for _, dir := range dirs {
		for _, rule := range dir.Rules {
			if err := sh.FS.Admin().ScheduleHistory(ctx, dir.Path, rule.Every, 0); err != nil {
				return cli.Explain(dir.Path, err)
			}
		}
		if !sh.JSON {
			sh.Printf("%s gets no more history, and the leader is deleting what it has.\n", sh.Text(dir.Path))
		}
	}
	if len(args) > 0 {
		return nil
	}
	// The leader refuses this for another user, who has seen only the schedules of own directories.
	if _, err := sh.FS.Admin().DeleteHistory(ctx); err != nil {
		return cli.Explain("history", err)
	}
	if len(dirs) == 0 {
		sh.Notify("History is off already.")
	}
	return nil
}

// historyDirs returns the user's directories that have schedules of history, with only those.
func historyDirs(ctx context.Context, sh *shell.Shell) (found []client.SnapshotDir, err error) {
	dirs, err := sh.FS.Admin().AllSnapshotDirs(ctx)
	for _, dir := range dirs {
		if dir.Rules = slices.DeleteFunc(dir.Rules, func(r client.SnapshotRule) bool { return !r.History }); len(dir.Rules) > 0 {
			found = append(found, dir)
		}
	}
	slices.SortFunc(found, func(a, b client.SnapshotDir) int { return strings.Compare(a.Path, b.Path) })
	return found, err
}

func printHistory(ctx context.Context, sh *shell.Shell) error {
	report, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return err
	}
	h := report.History()
	dirs, err := historyDirs(ctx, sh)
	switch {
	case err != nil:
		return cli.Explain("history", err)
	case sh.JSON:
		sh.PrintJSON(historyJSON(h, dirs))
		return nil
	case h == nil:
		sh.Printf("History is off. An administrator can turn it on with 'dfs snapshot history on'.\n")
		return nil
	case h.Snapshots == 0:
		sh.Printf("History is on, but has no snapshot.\n")
	default:
		sh.Printf("History has %s since %s, and keeps up to %s of removed and overwritten data.\n",
			wording.Count(h.Snapshots, "snapshot"), sh.LocalTime(h.Oldest), wording.Size(h.Retained))
	}
	if h.GaveWay != "" {
		sh.Printf("It has given way, because %s.\n", sh.Text(h.GaveWay))
	}
	t := cli.Table{Right: []bool{true, true}}
	t.Add("EVERY", "KEEP", "PATH", "STATE")
	for _, dir := range dirs {
		for _, r := range dir.Rules {
			t.Add(wording.Interval(r.Every), strconv.Itoa(r.Keep), sh.Text(dir.Path), stateOf(sh, r))
		}
	}
	if len(dirs) > 0 {
		t.Print(sh.Out)
	}
	return nil
}

// historyJSON returns what --json prints about history; a documented format.
func historyJSON(h *client.HistoryReport, dirs []client.SnapshotDir) shell.Object {
	rules := []shell.Object{}
	for _, dir := range dirs {
		for _, r := range dir.Rules {
			rules = append(rules, ruleJSON(r).WithPath("path", dir.Path))
		}
	}
	line := shell.Object{"on": h != nil, "schedules": rules}
	if h != nil {
		line["snapshots"], line["retained_bytes"], line["gave_way"] = h.Snapshots, h.Retained, h.GaveWay
	}
	if h != nil && h.Snapshots > 0 {
		line["oldest"] = h.Oldest.UTC().Format(time.RFC3339Nano)
	}
	return line
}
