package fscmd

import (
	"context"
	"errors"
	"io/fs"
	"strconv"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
	"dfs/internal/trash"
)

func runExpunge(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) > 0 {
		return cli.Usagef("Too many arguments: expected 0 but got %d", len(args))
	}
	interval, err := sh.TrashInterval(ctx)
	if err != nil {
		return err
	}
	can, err := sh.Trash()
	if err != nil {
		return err
	}
	root := can.Root
	dir, err := can.Open(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return cli.WithPath(root, err)
	}
	ctx = sh.PinnedContext(ctx, dir)
	immediate := sh.Opts.On("immediate")
	if !immediate {
		delay, err := checkLeaderTime(ctx, sh)
		if err != nil {
			return err
		}
		interval += delay
	}
	now, err := leaderTime(ctx, sh, root)
	if err != nil {
		return cli.WithPath(root, err)
	}
	entries, err := sh.List(ctx, dir)
	if err != nil {
		return err
	}
	return sh.EachItem(ctx, entries, nil, func(o shell.Operand) error {
		at, isCheckpoint := trash.CheckpointTime(o.Base())
		switch isCurrent := o.Base() == trash.Current; {
		case !o.IsDir() || !isCurrent && !isCheckpoint:
		case immediate || trash.Expired(o.Base(), o.Info.Ctime, now.Add(-interval)):
			return removeWhatCanGo(ctx, sh, o)
		case isCurrent:
			return makeCheckpoint(ctx, sh, root, now)
		case at.After(now):
			sh.Notify("expunge: keeping %s, which is dated in the future; -immediate removes it", o.Shown)
		}
		return nil
	})
}

// removeWhatCanGo removes a tree of the trash. If the user lacks permission for a part, it opens up
// the user's own directories, and reports only the entries that must stay.
func removeWhatCanGo(ctx context.Context, sh *shell.Shell, o shell.Operand) error {
	ctx = sh.PinnedContext(ctx, o)
	if !o.IsDir() {
		return sh.FS.Remove(ctx, o.Path)
	}
	err := sh.FS.RemoveAll(ctx, o.Path)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	if o.Info.UID != sh.FS.IDs.UID || sh.FS.Chmod(ctx, o.Path, o.Info.Mode|0o700) != nil {
		return err
	}
	entries, err := sh.List(ctx, o)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if sh.Fail(cli.WithPath(e.Shown, removeWhatCanGo(ctx, sh, e))); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if err := sh.FS.Remove(ctx, o.Path); !sh.Failed || !errors.Is(err, dfserr.ErrNotEmpty) {
		return err
	}
	return nil // the entries that stay have been reported
}

// checkLeaderTime refuses to delete by age while the leader itself would not. It returns how much
// longer than the interval the leader keeps a checkpoint.
func checkLeaderTime(ctx context.Context, sh *shell.Shell) (delay time.Duration, _ error) {
	r, err := sh.FS.Admin().ClusterReport(ctx)
	if err != nil {
		return 0, err
	}
	if r.TimeDoubt != "" {
		return 0, &cli.Refusal{Text: "the age of the checkpoints is unknown, because " + r.TimeDoubt + "; -immediate removes all of them"}
	}
	return r.TrashDelay, nil
}

// leaderTime returns the leader's time, by touching a directory. If this machine's clock were used
// and were wrong, checkpoints could be removed early.
func leaderTime(ctx context.Context, sh *shell.Shell, dir string) (time.Time, error) {
	if err := sh.FS.Touch(ctx, dir); err != nil {
		return time.Time{}, err
	}
	info, err := sh.FS.Lstat(ctx, dir)
	return info.Ctime, err
}

// checkpointsPerSecond bounds the names that makeCheckpoint tries.
const checkpointsPerSecond = 100

// makeCheckpoint renames Current in the trash at root.
func makeCheckpoint(ctx context.Context, sh *shell.Shell, root string, now time.Time) error {
	current, checkpoint := root+"/"+trash.Current, root+"/"+trash.CheckpointName(now)
	err := sh.FS.Rename(ctx, current, checkpoint, false)
	for n := 1; errors.Is(err, fs.ErrExist) && n < checkpointsPerSecond; n++ {
		err = sh.FS.Rename(ctx, current, checkpoint+"-"+strconv.Itoa(n), false)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the leader has just done it
	}
	return err
}
