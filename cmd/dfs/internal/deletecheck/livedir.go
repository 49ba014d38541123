package deletecheck

import (
	"context"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

// LiveDir returns the one live directory that an argument names.
func LiveDir(ctx context.Context, sh *shell.Shell, arg string) (shell.Operand, error) {
	items, err := Expand(ctx, sh, arg, true)
	switch {
	case err != nil:
		return shell.Operand{}, err
	case len(items) > 1:
		return shell.Operand{}, cli.Failuref(arg, "Too many matches")
	}
	return items[0], CheckLiveDir(items[0])
}

// CheckLiveDir returns an error unless an operand is a directory outside of snapshots.
func CheckLiveDir(o shell.Operand) error {
	switch {
	case !o.Exists():
		return cli.Failure(o.Shown, fs.ErrNotExist)
	case !o.IsDir():
		return cli.Failure(o.Shown, dfserr.ErrNotDir)
	case client.InSnapshot(o.Info.Inode):
		return cli.Failuref(o.Shown, "is part of a snapshot; specify the live directory, without %s", client.SnapshotDirName)
	}
	return nil
}
