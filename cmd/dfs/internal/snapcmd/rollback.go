package snapcmd

import (
	"context"
	"errors"
	"io/fs"
	"path"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/synccmd"
	"dfs/internal/trash"
	"dfs/internal/wording"
)

// runRollback deletes first, so that the restored files find room below a quota.
func runRollback(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := checkNames(args[1]); err != nil {
		return err
	}
	dir, err := deletecheck.Destination(ctx, sh, args[0])
	if err == nil {
		err = deletecheck.CheckLiveDir(dir)
	}
	if err != nil {
		return err
	}
	live, err := deletecheck.New(sh).RealPath(ctx, dir.Path)
	if err != nil {
		return cli.WithPath(dir.Shown, err)
	}
	src := pathOf(live, args[1])
	if info, err := sh.FS.Lstat(ctx, src); err != nil {
		return cli.WithPath(src, err)
	} else if !client.InSnapshot(info.Inode) {
		return cli.Failuref(src, "is not a snapshot, because a real entry is called %s; rename that entry", client.SnapshotDirName)
	}
	if err := checkFits(ctx, sh, src, live); err != nil {
		return cli.WithPath(dir.Shown, err)
	}
	deleted, err := synccmd.DeleteNewer(ctx, sh, src, live)
	if err != nil || sh.Opts.On("plan") {
		return err
	}
	return restore(ctx, sh, restoration{src: src, dst: live, rollback: true, deleted: deleted})
}

// checkFits refuses a rollback whose result would exceed a limit on space at or above live.
func checkFits(ctx context.Context, sh *shell.Shell, src, live string) error {
	q, err := sh.FS.QuotaAt(ctx, live)
	if err != nil || q.SpaceLimit == client.NoLimit {
		return err
	}
	isHome := path.Dir(live) == trash.Homes
	then, _, err := spaceOf(ctx, sh, src, isHome)
	if err != nil {
		return err
	}
	now, trashed, err := spaceOf(ctx, sh, live, isHome)
	if err != nil {
		return err
	}
	lacking := q.Space - now + then - q.SpaceLimit
	if lacking <= 0 {
		return nil
	}
	advice := "raise the quota, or restore a part with 'dfs snapshot restore'"
	if trashed > 0 {
		advice = "move files back from the trash, or empty it with 'dfs expunge -immediate'"
	}
	return cli.Failuref(live, "the snapshot would exceed the quota by %s; %s", wording.Size(lacking), advice)
}

// spaceOf returns the space of a tree. It counts the trash of a home separately, because a rollback
// leaves that alone.
func spaceOf(ctx context.Context, sh *shell.Shell, dir string, isHome bool) (rest, trashed int64, err error) {
	all, err := sh.FS.Client.Summary(ctx, dir)
	if err != nil || !isHome {
		return all.Space, 0, err
	}
	can, err := sh.FS.Client.Summary(ctx, path.Join(dir, trash.Dir))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return all.Space - can.Space, can.Space, err
}
