package client

import (
	"context"
	"io/fs"

	"google.golang.org/grpc"

	"dfs/client/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// ask makes a call that may be repeated, once the masters know of all that was changed behind.
func ask[Q, R any](ctx context.Context, c *Client, method func(dfsv1.MasterClient, context.Context, Q, ...grpc.CallOption) (R, error), req Q) (R, error) {
	return masters.Ask(ctx, c.masters, masters.Committed, method, req)
}

// mutate makes a change by path then. Each attempt puts its header into the request's.
func mutate[Q, R any](ctx context.Context, c *Client, method func(dfsv1.MasterClient, context.Context, Q, ...grpc.CallOption) (R, error), req Q, header **dfsv1.MutationHeader) error {
	return c.pending.ByPath(ctx, c.caller, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
		*header = h
		_, err := method(m, ctx, req)
		return err
	})
}

// pathErr wraps err as os does, so that os.IsNotExist and its like know it; nil stays nil.
func pathErr(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: dfserr.ForOS(err)}
}

// stripPath takes the path off an error of pathErr.
func stripPath(err error) error {
	if pe, ok := err.(*fs.PathError); ok {
		return pe.Err
	}
	return err
}

// ref names an inode by an absolute path. It checks what can be checked here.
func ref(ctx context.Context, path string, noFollow bool) (*dfsv1.Ref, error) {
	if err := checkPath(path); err != nil {
		return nil, err
	}
	if r := pinnedDir(ctx, path); r != nil {
		return r, nil
	}
	if dir, base, err := dfs.SplitDirBase(path); err == nil {
		if r := pinnedDir(ctx, dir); r != nil {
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
	r := pinnedDir(ctx, dir)
	if r == nil {
		r = &dfsv1.Ref{Path: []byte(dir)}
	}
	return r, []byte(base), nil
}
