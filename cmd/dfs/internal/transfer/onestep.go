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
func (c *Job) writeWithAttributes(ctx context.Context, src Source, data []byte, target shell.Operand) (done bool, err error) {
	if layout, err := c.sh.Properties.Layout(); err != nil || !c.Keep.Basic || layout != (client.CreateOptions{}) {
		return false, err // a batch can create only files with the default layout
	}
	var dir dfs.InodeID
	if target.In != nil {
		dir = target.In.Info.Inode
	}
	return doneOrFatal(c.smallFiles.do(c.sh.PinnedContext(ctx, target), dir, func(b *client.Batch) {
		if target.Exists() {
			b.Remove(target.Path) // other hard links keep the old contents
		} else {
			b.If(client.Absent(target.Path))
		}
		b.WriteFile(target.Path, data, c.filePerm(src))
		c.addAttributes(b, src.Info(), target.Path)
	}))
}

// commitAttributes sets the basic attributes of path in one request, if the copy keeps only those.
func (c *Job) commitAttributes(ctx context.Context, info SourceInfo, path string) (done bool, err error) {
	if !c.Keep.Basic || info.Mode&fs.ModeSymlink != 0 {
		return false, nil
	}
	var b client.Batch
	c.addAttributes(&b, info, path)
	return doneOrFatal(c.sh.FS.Commit(ctx, &b))
}

func (c *Job) addAttributes(b *client.Batch, info SourceInfo, path string) {
	b.Chmod(path, c.Keep.ModeOf(info))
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
func (c *Job) closesWithAttributes(w *shell.Writer, src Source, target shell.Operand) bool {
	if !c.Keep.Basic || target.In == nil || target.In.Info.DefaultACL != "" { // a default ACL alters the mode
		return false
	}
	info := src.Info()
	return info.Mode&(fs.ModeSticky|c.sh.At.Umask) == 0 && w.SetCloseTime(info.Mtime) == nil
}
