package client

import (
	"context"
	"io/fs"
	"slices"

	"dfs/client/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// opContext bounds one operation.
func (c *Client) opContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, c.cfg.OpTimeout)
}

// caller is the identity as the wire has it.
func (c *Client) caller() *dfsv1.Caller { return c.callerMsg }

// look asks the masters about a directory and what is in it. It waits for the changes of the
// directory alone that were made behind, unless the answer tells of another inode that was changed
// so: found returns the numbers of those that it tells of.
func (c *Client) look(ctx context.Context, dir dfs.InodeID, call masters.Call, found func() []uint64) error {
	changed := c.names.changed()
	err := c.masters.Ask(ctx, call, dir)
	if err != nil || len(changed) == 0 || !slices.ContainsFunc(found(), func(inode uint64) bool { return changed[dfs.InodeID(inode)] != 0 }) {
		return err
	}
	return c.masters.Ask(ctx, call)
}

// mutate makes a change that may depend on any that was made behind.
func (c *Client) mutate(ctx context.Context, change masters.Change) error {
	c.names.shown()
	r, err := c.masters.Await(ctx)
	if err != nil {
		return err
	}
	return r.Change(ctx, change)
}

// pathErr wraps err as os does, so that os.IsNotExist and its like know it; nil stays nil.
func pathErr(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: dfserr.ForOS(err)}
}

// ref names an inode by an absolute path. It checks what can be checked here.
func ref(ctx context.Context, path string, noFollow bool) (*dfsv1.Ref, error) {
	if err := checkPath(path); err != nil {
		return nil, err
	}
	if r := within(ctx, path); r != nil {
		return r, nil
	}
	if dir, base, err := dfs.SplitDirBase(path); err == nil {
		if r := within(ctx, dir); r != nil {
			r.Path = []byte(base)
			return r, nil
		}
	}
	return &dfsv1.Ref{Path: []byte(path), NoFollow: noFollow}, nil
}

// checkPath tells what is wrong with a path: not absolute, too long, a NUL, a name over NameMax.
func checkPath(path string) error {
	if path == "" || path[0] != '/' {
		return dfserr.Errorf(dfserr.ErrInvalid, "path %q is not absolute", path)
	}
	_, err := dfs.SplitPath([]byte(path))
	return err
}

// parentRef cuts a path into the reference of its directory and its last name.
func parentRef(ctx context.Context, path string) (*dfsv1.Ref, []byte, error) {
	if err := checkPath(path); err != nil {
		return nil, nil, err
	}
	dir, base, err := dfs.SplitDirBase(path)
	if err != nil {
		return nil, nil, err
	}
	r := within(ctx, dir)
	if r == nil {
		r = &dfsv1.Ref{Path: []byte(dir)}
	}
	return r, []byte(base), nil
}
