package client

import (
	"context"
	"errors"
	"io/fs"

	"google.golang.org/grpc"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// ask makes an idempotent call, after all write-back changes are committed.
func ask[Q, R any](ctx context.Context, c *Client, method func(dfsv1.MasterClient, context.Context, Q, ...grpc.CallOption) (R, error), req Q) (R, error) {
	return masters.Ask(ctx, c.masters, masters.Committed, method, req)
}

// mutate makes a change by path, after the same barrier as ask. Each attempt stores its header in
// *header.
func mutate[Q, R any](
	ctx context.Context, c *Client, method func(dfsv1.MasterClient, context.Context, Q, ...grpc.CallOption) (R, error),
	req Q, header **dfsv1.MutationHeader,
) error {
	return c.pending.ByPath(ctx, c.caller, masters.Committed, func(ctx context.Context, m dfsv1.MasterClient, h *dfsv1.MutationHeader) error {
		*header = h
		_, err := method(m, ctx, req)
		return err
	})
}

// pathErr wraps a non-nil err as package os does, so that os.IsNotExist and the like recognize it.
func pathErr(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: dfserr.ForOS(err)}
}

// callAbout makes a call about a path. Its error keeps the leader's explanation.
func callAbout(ctx context.Context, op, path string, call func(*dfsv1.Ref) error) error {
	r, err := ref(ctx, path, false)
	if err == nil {
		err = call(r)
	}
	return explainedErr(op, path, err)
}

// stripPath undoes pathErr.
func stripPath(err error) error {
	if pe, ok := err.(*fs.PathError); ok {
		return pe.Err
	}
	return err
}

// ref validates an absolute path, and returns a reference to its inode.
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

// checkPath rejects a path that is relative or too long, or has a NUL or a name over NameMax.
func checkPath(path string) error {
	if path == "" || path[0] != '/' {
		return dfserr.Errorf(dfserr.ErrInvalid, "path %q is not absolute", path)
	}
	_, err := dfs.SplitPath([]byte(path))
	return err
}

// parentRef splits a path into a reference to its directory and its last element.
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

// cancelWith calls cancel if an attempt is canceled, but not if it times out. It is for streams,
// which may take longer than other calls, but must end when another master is found to lead.
func cancelWith(attempt context.Context, cancel context.CancelFunc) (stop func() bool) {
	return context.AfterFunc(attempt, func() {
		if errors.Is(attempt.Err(), context.Canceled) {
			cancel()
		}
	})
}
