package synccmd

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfserr"
)

// This file looks up the two operands of a sync, and has them checked.

const localScheme = "file://"

// operands looks up SRC and DST. It follows symbolic links in both. The caller must call closeDst
// when it no longer needs dst.
func (s *syncJob) operands(ctx context.Context, from, to string) (src transfer.Source, dst transfer.DestEntry, closeDst func(), err error) {
	if src, s.from, err = s.findSource(ctx, from); err != nil {
		return nil, nil, nil, err
	}
	if dst, s.to, err = s.findDest(ctx, to); err != nil {
		return nil, nil, nil, err
	}
	closeDst = func() {}
	switch mode := src.Info().Mode; {
	case mode.IsDir() && dst.Exists() && !isDir(dst):
		err = cli.Failure(dst.Shown(), dfserr.ErrNotDir)
	case mode.IsDir():
	case !mode.IsRegular():
		err = transfer.KindError(src)
	case isDir(dst):
		dst, closeDst, err = s.entryIn(ctx, dst, src.Base())
	case strings.HasSuffix(to, "/"):
		err = cli.Failure(dst.Shown(), dfserr.ErrNotDir)
	case dst.Exists() && isSpecial(dst.Info().Mode):
		err = cli.Failuref(dst.Shown(), "is a %s, and cannot be overwritten", cli.TypeText(dst.Info().Mode))
	}
	if err != nil {
		return nil, nil, nil, err
	}
	s.from.Shown, s.to.Shown, s.to.ID = src.Shown(), dst.Shown(), deletecheck.ID{}
	if dst.Exists() {
		s.to.ID = dst.ID()
	}
	intent := deletecheck.Intent{Deletes: (s.deletes || s.incremental) && src.Info().Mode.IsDir(), Forced: s.forced}
	if err := deletecheck.CheckCopy(s.from, s.to, intent); err != nil {
		closeDst()
		return nil, nil, nil, err
	}
	return src, dst, closeDst, nil
}

// findSource returns SRC, and the directories at and above it.
func (s *syncJob) findSource(ctx context.Context, arg string) (transfer.Source, deletecheck.Place, error) {
	if strings.HasPrefix(arg, localScheme) {
		path := cli.LocalPath(arg)
		if strings.Contains(path, "..") { // listing joins paths lexically, which is wrong for link/..
			if real, err := filepath.EvalSymlinks(path); err == nil {
				path = real
			}
		}
		src, err := transfer.LocalTree(path)
		if err != nil {
			return nil, deletecheck.Place{}, err
		}
		return src, s.Guard.Local(ctx, path), nil
	}
	items, err := deletecheck.Expand(ctx, s.source, arg, true)
	switch {
	case err != nil:
		return nil, deletecheck.Place{}, err
	case len(items) > 1:
		return nil, deletecheck.Place{}, cli.Failuref(arg, "Too many matches")
	case !items[0].Exists():
		return nil, deletecheck.Place{}, missingInCluster(items[0].Shown, arg)
	case items[0].IsDir() && s.deletes:
		if err := deletecheck.CheckMirrored(arg, items[0]); err != nil {
			return nil, deletecheck.Place{}, err
		}
	}
	place, err := s.SourceGuard.InCluster(ctx, items[0])
	return s.ClusterSource(items[0]), place, err
}

// findDest returns DST, and the directories at and above it. Only its last name may be missing.
func (s *syncJob) findDest(ctx context.Context, arg string) (transfer.DestEntry, deletecheck.Place, error) {
	if strings.HasPrefix(arg, localScheme) {
		path, err := deletecheck.LocalDestination(arg)
		if err != nil {
			return nil, deletecheck.Place{}, err
		}
		dst, err := s.LocalDest(path)
		return dst, s.Guard.Local(ctx, path), cli.WithPath(path, err)
	}
	o, err := deletecheck.Destination(ctx, s.sh, arg)
	if err == nil && !o.IsDir() { // a symbolic link is followed only to a directory
		o.Info = nil
		err = s.sh.Fill(ctx, &o, false)
	}
	if err != nil {
		return nil, deletecheck.Place{}, err
	}
	place, err := s.Guard.InCluster(ctx, o)
	if errors.Is(err, fs.ErrNotExist) {
		err = missingInCluster(shell.ParentOf(o.Path), filepath.Dir(arg))
	}
	return s.ClusterDest(o), place, err
}

// missingInCluster returns the error for a path that does not exist in the cluster. It adds a hint
// if local exists on this machine.
func missingInCluster(shown, local string) error {
	if _, err := os.Stat(local); err != nil {
		return cli.Failure(shown, fs.ErrNotExist)
	}
	return cli.Failuref(shown, "No such file or directory in the cluster; to name a local path, put %s before it", localScheme)
}

// entryIn returns the entry of a directory to which a single file is copied.
func (s *syncJob) entryIn(ctx context.Context, parent transfer.DestEntry, name string) (dst transfer.DestEntry, closeDir func(), err error) {
	dir, err := parent.OpenDir()
	if err != nil {
		return nil, nil, cli.WithPath(parent.Shown(), err)
	}
	dst, err = dir.Within(name).Refreshed(ctx)
	if err == nil && isDir(dst) {
		err = dfserr.ErrIsDir
	}
	if err != nil {
		dir.Close()
		return nil, nil, cli.WithPath(dst.Shown(), err)
	}
	return dst, dir.Close, nil
}

// operandOf finds an existing entry of dir in the command's own cluster, even if the destination is
// on a mount.
func (s *syncJob) operandOf(ctx context.Context, dir *syncedDir, e transfer.DestEntry) (o shell.Operand, ok bool) {
	if o, ok = transfer.InCluster(e); ok {
		return o, true
	}
	o.Path = s.Guard.PathInOwnCluster(ctx, s.to, dir.pathOf(e.Base()))
	ok = o.Path != "" && s.sh.Fill(ctx, &o, false) == nil && o.Exists() && deletecheck.ClusterInode(o.Info.Inode) == e.ID()
	return o, ok
}
