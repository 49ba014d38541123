package snapcmd

import (
	"cmp"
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

func runList(ctx context.Context, sh *shell.Shell, args []string) error {
	measures := sh.Opts.On("measure")
	switch {
	case len(args) == 0 && measures:
		return cli.Usagef("Specify the directory whose snapshots to measure")
	case len(args) == 0:
		return listDirectories(ctx, sh)
	}
	t := cli.Table{Right: []bool{false, true, measures}}
	add := func(taken, retains, frees string, rest ...string) {
		if measures {
			rest = slices.Insert(rest, 0, frees)
		}
		t.Add(append([]string{taken, retains}, rest...)...)
	}
	add("TAKEN", "RETAINS", "FREES", "BY", "OF", "PATH")
	var totals []string
	err := sh.EachOperand(ctx, args, true, nil, func(dir shell.Operand) error {
		if err := deletecheck.CheckLiveDir(dir); err != nil {
			return err
		}
		all, about, err := sh.FS.AllSnapshots(ctx, dir.Path)
		withHistory := len(all)
		all = slices.DeleteFunc(all, func(s client.Snapshot) bool { return s.History && !sh.Opts.On("history") })
		switch {
		case err != nil:
			return cli.Explain(dir.Shown, err)
		case len(all) == 0 && withHistory > 0 && !sh.JSON:
			sh.Notify("Only history contains %s. List it with --history.", dir.Shown)
		case len(all) == 0 && !sh.JSON:
			sh.Notify("No snapshot contains %s. Take one with 'dfs snapshot create'.", dir.Shown)
		case len(all) > 0 && about.Shadowed:
			warnOfShadow(sh, dir.Within(client.SnapshotDirName).Shown)
		}
		var m *measurement
		if measures && len(all) > 0 {
			if m, err = measure(ctx, sh, dir, about); err != nil {
				return err
			}
			totals = append(totals, m.total(sh, dir)...)
			if withHistory > len(all) && !sh.JSON {
				totals = append(totals, "That includes any history of the directory, which --history lists.")
			}
		}
		for _, s := range all {
			if sh.JSON {
				sh.PrintJSON(m.addTo(snapshotJSON(sh, dir, s), s))
				continue
			}
			by := sh.Env.Names.User(s.Creator)
			if s.Every > 0 {
				by = "every " + wording.Interval(s.Every)
			}
			if s.History {
				by = "history " + by
			}
			add(sh.LocalTime(s.Time), wording.Size(s.Retained), m.frees(s), sh.Text(by), sh.Text(cmp.Or(s.Dir, "-")), sh.Text(pathOf(dir.Shown, s.Name)))
		}
		return nil
	})
	if len(t.Rows) > 1 {
		t.Print(sh.Out)
	}
	for _, line := range totals {
		sh.Printf("%s\n", line)
	}
	return err
}

func warnOfShadow(sh *shell.Shell, entry string) {
	sh.Notify("%s: warning: %s is a real entry and hides the snapshots; rename it to reach them", sh.As, entry)
}

// snapshotJSON returns what --json prints about a snapshot that contains dir; a documented format.
func snapshotJSON(sh *shell.Shell, dir shell.Operand, s client.Snapshot) shell.Object {
	return shell.Object{
		"name": s.Name, "id": s.ID, "time": s.Time.UTC().Format(time.RFC3339Nano), "creator": sh.Env.Names.User(s.Creator),
		"every_seconds": int64(s.Every / time.Second), "protected": s.Protected, "retained_bytes": s.Retained, "history": s.History,
	}.WithPath("path", pathOf(dir.Path, s.Name)).WithPath("directory", s.Dir)
}

// sortedDirectories returns the directories with snapshots that the user may see, by path.
func sortedDirectories(ctx context.Context, sh *shell.Shell) ([]client.SnapshotDir, error) {
	list := sh.FS.Admin().SnapshotDirs
	if sh.Opts.On("history") {
		list = sh.FS.Admin().AllSnapshotDirs
	}
	dirs, err := list(ctx)
	slices.SortFunc(dirs, func(a, b client.SnapshotDir) int { return strings.Compare(a.Path, b.Path) })
	return dirs, err
}

func listDirectories(ctx context.Context, sh *shell.Shell) error {
	dirs, err := sortedDirectories(ctx, sh)
	if err != nil {
		return err
	}
	t := cli.Table{Right: []bool{true}}
	t.Add("SNAPSHOTS", "WHO MAY TAKE THEM", "SCHEDULES", "PATH")
	for _, d := range dirs {
		if d.Shadowed {
			warnOfShadow(sh, shell.Operand{Shown: d.Path, Path: d.Path}.Within(client.SnapshotDirName).Shown)
		}
		var texts []string
		var rules []shell.Object
		for _, r := range d.Rules {
			text := strconv.Itoa(r.Keep) + " × " + wording.Interval(r.Every)
			if r.History {
				text += " of history"
			}
			if r.Failure != "" {
				text += " (failing)"
			}
			texts, rules = append(texts, text), append(rules, ruleJSON(r))
		}
		if sh.JSON {
			sh.PrintJSON(shell.Object{"snapshots": d.Snapshots, "allowed": d.Allowed, "schedules": rules}.WithPath("path", d.Path))
			continue
		}
		may := "administrators"
		if d.Allowed {
			may = "also the owner"
		}
		t.Add(strconv.Itoa(d.Snapshots), may, cmp.Or(strings.Join(texts, ", "), "-"), sh.Text(d.Path))
	}
	switch {
	case sh.JSON:
	case len(dirs) == 0:
		sh.Notify("No directory of yours has snapshots. To list the snapshots that contain a directory, give its path.")
	default:
		t.Print(sh.Out)
	}
	if !sh.JSON && !sh.Opts.On("history") && sh.History(ctx) != nil {
		sh.Notify("The cluster also has history, which keeps removed files: see 'dfs snapshot history'.")
	}
	return nil
}
