package transfer

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
)

// This file makes the two sides of a sync from the operands of its command line.

// SetSource makes ClusterSource use the cluster of another shell.
func (j *Job) SetSource(sh *shell.Shell) { j.source, j.SourceGuard = sh, j.Guard.For(sh) }

// ClusterSource returns an existing operand as a source.
func (j *Job) ClusterSource(o shell.Operand) Source { return remoteSource{sh: j.source, o: o} }

// ClusterDest returns an operand as a destination.
func (j *Job) ClusterDest(o shell.Operand) DestEntry {
	return remoteDest{remoteSource{sh: j.sh, o: o}, j}
}

// LocalTree returns a local path as a source. It follows a symbolic link there, but none below it.
func LocalTree(path string) (Source, error) {
	src, err := openLocal(path, true)
	src.keepLinks = err == nil && src.info.IsDir()
	return src, err
}

// LocalDest returns a local path as a destination. Only its last name may be missing.
func (j *Job) LocalDest(path string) (_ DestEntry, err error) {
	dst := localDest{at: j.disks.entry(path), job: j}
	if dst.info, err = os.Stat(path); err == nil && !dst.info.Mode().IsRegular() {
		return dst, nil
	}
	if dst.info, err = os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(filepath.Dir(path))
	}
	return dst, err
}

// ParentOf opens the directory of a destination.
func (j *Job) ParentOf(ctx context.Context, dst DestEntry) (DestDir, error) {
	o, ok := InCluster(dst)
	if !ok {
		return localDest{at: j.disks.entry(filepath.Dir(dst.Shown())), job: j}.OpenDir()
	}
	dir := shell.ParentOf(o.Path)
	info, err := j.sh.FS.Stat(ctx, dir)
	if err != nil {
		return nil, err
	}
	return j.ClusterDest(shell.Operand{Shown: dir, Path: dir, Info: &info}).OpenDir()
}

// InCluster returns the operand of a Source or a DestEntry, or false if it is on this machine.
func InCluster(entry interface{ Shown() string }) (shell.Operand, bool) {
	switch e := entry.(type) {
	case remoteSource:
		return e.o, true
	case remoteDest:
		return e.o, true
	}
	return shell.Operand{}, false
}

// IDOf returns the identity of a source other than standard input.
func (j *Job) IDOf(src Source) deletecheck.ID {
	if local, ok := src.(localSource); ok {
		return j.Guard.LocalID(local.info)
	}
	return j.SourceGuard.InodeID(src.(remoteSource).o.Info.Inode)
}
