package objects

import (
	"context"
	"errors"
	"io"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
)

// Check returns the check for a read of n bytes at off.
func (c *Content) Check(off, n int64) *frontend.Check {
	check := &frontend.Check{
		FS: c.store.FS, File: c.File, Off: off, N: n, Attr: &c.attr, Writing: c.writing(), MD5: c.ETag,
		Early: !c.BeingWritten, MayGrow: c.BeingWritten || c.Foreign(),
	}
	if !c.Foreign() {
		check.Unwritten = c.unwritten
	}
	return check
}

// unwritten reports whether the file's record still describes the object.
func (c *Content) unwritten(ctx context.Context, a *client.Attr) (bool, error) {
	value, err := c.File.Getxattr(ctx, recordAttr)
	r := decodeRecord(value)
	return r.etag == c.ETag && r.appliesTo(a), err
}

// checkedReader reads the bytes of a check.
type checkedReader struct {
	ctx   context.Context
	r     io.Reader
	check *frontend.Check
}

// Read implements io.Reader.
func (r checkedReader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	switch failed := r.check.Pass(r.ctx, p[:n]); {
	case errors.Is(failed, frontend.ErrRewritten), err == io.EOF && !r.check.Complete():
		return 0, s3err.New(s3err.OperationAborted, "The object's file was written while it was being read. Try again.")
	case failed != nil:
		return 0, failed
	}
	return n, err
}
