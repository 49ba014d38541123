package transfer

import (
	"context"
	"errors"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
)

// An upload that keeps only the basic attributes sends them with the request that completes the
// file. It thus needs no more requests than one that keeps nothing.

// writeWithAttributes creates or replaces a small file together with its attributes. If it returns
// false and no error, it has changed nothing, and the caller must use separate requests.
func (j *Job) writeWithAttributes(ctx context.Context, src Source, data []byte, target shell.Operand) (done bool, err error) {
	if layout, err := j.sh.Properties.Layout(); err != nil || !j.Keep.Basic || layout != (client.CreateOptions{}) {
		return false, err // a batch can create only files with the default layout
	}
	var dir dfs.InodeID
	if target.In != nil {
		dir = target.In.Info.Inode
	}
	perm := j.filePerm(ctx, src, target)
	return doneOrFatal(j.smallFiles.do(j.sh.PinnedContext(ctx, target), dir, func(b *client.Batch) {
		if target.Exists() {
			b.Remove(target.Path) // other hard links keep the old contents
		} else {
			b.If(client.Absent(target.Path))
		}
		b.WriteFile(target.Path, data, perm)
		addAttributes(b, src.Info(), target.Path, perm|src.Info().Mode&fs.ModeSticky)
	}))
}

// commitAttributes sets the basic attributes of path in one request, if the copy keeps only those.
func (j *Job) commitAttributes(ctx context.Context, info SourceInfo, path string) (done bool, err error) {
	if !j.Keep.Basic || info.Mode&fs.ModeSymlink != 0 || info.access().DependsOnGroup() {
		return false, nil
	}
	var b client.Batch
	addAttributes(&b, info, path, j.Keep.modeOf(info))
	return doneOrFatal(j.sh.FS.Commit(ctx, &b))
}

func addAttributes(b *client.Batch, info SourceInfo, path string, mode fs.FileMode) {
	b.Chmod(path, mode)
	b.Chtimes(path, info.atime, info.Mtime)
}

// doneOrFatal passes on only the fatal errors of a commit, and those of quotas. After any other it
// returns false, so that the caller uses separate requests, which every master supports and whose
// errors explain more.
func doneOrFatal(err error) (bool, error) {
	if err != nil && !Fatal(err) && !errors.Is(err, client.ErrQuota) {
		return false, nil
	}
	return err == nil, err
}

// closesWithAttributes reports whether the new file of w has all its attributes once it is closed,
// and arranges that if it can.
func (j *Job) closesWithAttributes(w *shell.Writer, src Source, target shell.Operand) bool {
	if !j.Keep.Basic || target.In == nil || target.In.Info.DefaultACL != "" { // a default ACL alters the mode
		return false
	}
	info := src.Info()
	return info.Mode&(fs.ModeSticky|j.sh.At.Umask) == 0 && w.SetCloseTime(info.Mtime) == nil
}
