package snapcmd

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// This file takes, deletes, renames and allows snapshots.

func runCreate(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := checkNames(args[1:]...); err != nil {
		return err
	}
	dir, err := deletecheck.LiveDir(ctx, sh, args[0])
	if err != nil {
		return err
	}
	name := ""
	if len(args) > 1 {
		name = args[1]
	}
	s, err := sh.FS.CreateSnapshot(ctx, dir.Path, name)
	switch {
	case errors.Is(err, fs.ErrExist):
		return cli.Failuref(dir.Shown, "Failed to add snapshot: there is already a snapshot with the same name %q", name)
	case err != nil:
		return cli.Explain(dir.Shown, err)
	case sh.JSON:
		sh.PrintJSON(snapshotJSON(sh, dir, s))
	default:
		sh.Printf("Created snapshot %s\n", pathOf(dir.Path, s.Name))
	}
	if info, err := sh.FS.Lstat(ctx, dir.Within(client.SnapshotDirName).Path); err == nil && !client.InSnapshot(info.Inode) {
		warnOfShadow(sh, dir.Within(client.SnapshotDirName).Shown)
	}
	return nil
}

func runRemove(ctx context.Context, sh *shell.Shell, args []string) error {
	if path.Base(path.Dir(path.Clean(args[0]))) == client.SnapshotDirName {
		return removeByPath(ctx, sh, args)
	}
	if len(args) == 1 {
		return cli.Usagef("Specify the name of the snapshot after the directory")
	}
	return runDeleteSnapshot(ctx, sh, args)
}

// removeByPath deletes the snapshots that are given as DIR/.snapshot/NAME, with or without
// wildcards.
func removeByPath(ctx context.Context, sh *shell.Shell, args []string) error {
	var found []client.SnapshotPath
	all, err := sh.ExpandExisting(ctx, args, false, func(o shell.Operand) error {
		in, ok, err := sh.FS.LocateSnapshot(ctx, o.Path)
		if err == nil && (!ok || in.Rest != "" || !client.InSnapshot(o.Info.Inode)) {
			return cli.Failuref(o.Shown, "is not a snapshot: expected DIR/%s/NAME", client.SnapshotDirName)
		}
		found = append(found, in)
		return err
	})
	if err != nil || len(all) == 0 {
		return err
	}
	return removeAll(ctx, sh, found)
}

func runDeleteSnapshot(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := checkNames(args[1:]...); err != nil {
		return err
	}
	dir, err := deletecheck.LiveDir(ctx, sh, args[0])
	if err != nil {
		return err
	}
	var named []client.SnapshotPath
	for _, name := range args[1:] {
		named = append(named, client.SnapshotPath{Dir: dir.Path, Name: name})
	}
	return removeAll(ctx, sh, named)
}

// removeAll deletes snapshots, unless one of them does not exist or belongs to another directory.
func removeAll(ctx context.Context, sh *shell.Shell, all []client.SnapshotPath) error {
	listed := map[string][]client.Snapshot{}
	for _, s := range all {
		if len(all) == 1 {
			break // the deletion makes the same checks
		}
		dir := shell.Operand{Shown: s.Dir, Path: s.Dir}
		if listed[s.Dir] == nil {
			var err error
			if listed[s.Dir], _, err = sh.FS.AllSnapshots(ctx, s.Dir); err != nil {
				return cli.Explain(s.Dir, err)
			}
		}
		switch i := slices.IndexFunc(listed[s.Dir], func(x client.Snapshot) bool { return x.Name == s.Name }); {
		case i < 0:
			sh.Fail(explainMissing(dir, s.Name, fs.ErrNotExist))
		case listed[s.Dir][i].Inherited:
			sh.Fail(cli.Failuref(s.Dir, "The snapshot %s was taken of another directory, which contained this one: name that directory", s.Name))
		}
	}
	if sh.Failed {
		return nil
	}
	for i, s := range all {
		if !slices.Contains(all[:i], s) {
			sh.Fail(remove(ctx, sh, shell.Operand{Shown: s.Dir, Path: s.Dir}, s.Name))
		}
	}
	return nil
}

// remove deletes one snapshot, or with --plan says what that would free.
func remove(ctx context.Context, sh *shell.Shell, dir shell.Operand, name string) error {
	plan := sh.Opts.On("plan")
	freed, err := sh.FS.Admin().DeleteSnapshot(ctx, dir.Path, name, client.DeleteSnapshotOptions{DryRun: plan})
	switch line := (shell.Object{"plan": plan}).WithPath("path", pathOf(dir.Path, name)); {
	case err != nil:
		return explainMissing(dir, name, err)
	case sh.JSON:
		if plan {
			line["freed_bytes"] = freed
		}
		sh.PrintJSON(line)
	case plan:
		sh.Printf("Deleting %s would free at most %s ('dfs snapshot ls --measure' has the real figure)\n", pathOf(dir.Path, name), wording.Size(freed))
	default:
		sh.Printf("Deleted snapshot %s under %s\n", name, dir.Path)
	}
	return nil
}

func runRename(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := checkNames(args[1:]...); err != nil {
		return err
	}
	dir, err := deletecheck.LiveDir(ctx, sh, args[0])
	if err != nil {
		return err
	}
	wasScheduled := isScheduled(ctx, sh, dir, args[1])
	switch err := sh.FS.RenameSnapshot(ctx, dir.Path, args[1], args[2]); {
	case errors.Is(err, fs.ErrExist):
		return cli.Failuref(dir.Shown, "The snapshot %s already exists", args[2])
	case err != nil:
		return explainMissing(dir, args[1], err)
	}
	sh.Printf("Renamed snapshot %s to %s under %s\n", args[1], args[2], dir.Path)
	switch {
	case !wasScheduled:
	case isScheduled(ctx, sh, dir, args[2]): // it has kept its name
		sh.Notify("Its schedule will still delete it.")
	default:
		sh.Notify("Its schedule will not delete it.")
	}
	return nil
}

// isScheduled reports whether a snapshot is known to belong to a schedule.
func isScheduled(ctx context.Context, sh *shell.Shell, dir shell.Operand, name string) bool {
	all, _, _ := sh.FS.AllSnapshots(ctx, dir.Path) // it only selects a message
	return slices.ContainsFunc(all, func(s client.Snapshot) bool { return s.Name == name && s.Every != 0 })
}

// explainMissing is explain for a call about one snapshot of an existing directory.
func explainMissing(dir shell.Operand, name string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return cli.Failuref(dir.Shown, "The snapshot %s does not exist; 'dfs snapshot ls' lists the names", name)
	}
	return cli.Explain(dir.Shown, err)
}

func runAllow(allow bool) runner {
	return func(ctx context.Context, sh *shell.Shell, args []string) error {
		if err := sh.RequireSuperuser(); err != nil {
			return err
		}
		dir, err := deletecheck.LiveDir(ctx, sh, args[0])
		if err != nil {
			return err
		}
		if err := sh.FS.Admin().AllowSnapshots(ctx, dir.Path, allow); err != nil {
			return cli.Explain(dir.Shown, err)
		}
		done := "Disallowing"
		if allow {
			done = "Allowing"
		}
		sh.Printf("%s snapshot on %s succeeded\n", done, dir.Shown)
		return nil
	}
}
