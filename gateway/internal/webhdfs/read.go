package webhdfs

import (
	"context"
	"math"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/permission"
)

// span returns the parameters offset and length.
func (q *request) span() (off, n int64) {
	return q.number("offset", 0, 0, math.MaxInt64), q.number("length", math.MaxInt64, 0, math.MaxInt64)
}

// redirects reports whether a read gets a redirect. Python clients get the data at once, which they
// accept, because fsspec takes the body of the second step for the file regardless of its status.
func (q *request) redirects() bool {
	return q.firstStep() && (!isRequests(q.r) || q.params.Has("noredirect"))
}

// readable returns a file's attributes if the user may read it, so that the first step of a read
// fails as the second would.
func (q *request) readable(ctx context.Context) (*client.Attr, error) {
	a, err := q.peekFile(ctx)
	if err != nil {
		return nil, err
	}
	return a, q.may(a, permission.Read)
}

// openFile opens the request's file for reading. It stays open until the response is sent.
func (q *request) openFile(ctx context.Context) (c frontend.Content, a *client.Attr, err error) {
	if q.file, err = q.FS.Open(ctx, q.path); err != nil {
		return c, nil, q.notFoundError(err)
	}
	if c, a, err = q.Describe(ctx, q.file); err == nil && !a.Mode.IsRegular() {
		err = client.ErrIsDir
	}
	return c, a, err
}

func (q *request) open(ctx context.Context) (err error) {
	off, n := q.span()
	if q.paramErr != nil {
		return q.paramErr
	}
	var a *client.Attr
	var content frontend.Content
	if q.redirects() {
		a, err = q.readable(ctx)
	} else {
		content, a, err = q.openFile(ctx)
	}
	switch {
	case err != nil:
		return err
	case off > a.Size && !a.SizeIsBound:
		return refused.errorf("Offset=%d out of the range [0, %d); OPEN, path=%s", off, a.Size, q.path)
	case q.redirects():
		return q.redirect()
	}
	content.Off, content.Size = off, min(n, a.Size-off)
	return q.ServeFile(q.w, q.r, q.headers, content)
}
