package webhdfs

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math"
	"net/http"
	"net/url"
	"os"
	"path"
	"slices"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
)

// creation holds the parameters of CREATE.
type creation struct {
	frontend.Draft
	parents bool
}

func (q *request) creation() *creation {
	flags := q.words("createflag", "CREATE", "OVERWRITE", "SYNC_BLOCK", "LAZY_PERSIST", "NEW_BLOCK",
		"NO_LOCAL_WRITE", "NO_LOCAL_RACK", "SHOULD_REPLICATE", "IGNORE_CLIENT_LOCALITY")
	given := func(name string) bool { return q.params.Has(name) && q.params.Get(name) != "null" }
	c := &creation{parents: q.boolean("createparent", true), Draft: frontend.Draft{
		FS: q.FS, Path: q.path, Modes: q.modes(0o666), If: q.headers.Conditions,
		Replace:         q.boolean("overwrite", false) || slices.Contains(flags, "OVERWRITE"),
		KeepPermissions: !given("permission") && !given("unmaskedpermission"),
	}}
	c.Layout.Replication = int(q.number("replication", 0, 1, dfs.MaxReplication))
	if size := q.number("blocksize", 0, 1, math.MaxInt64); dfs.ValidChunkSize(size) {
		c.Layout.ChunkSize = size
	}
	return c
}

// create writes an unnamed file, and publishes it when it is complete and durable.
func (q *request) create(ctx context.Context) error {
	c := q.creation()
	switch {
	case q.paramErr != nil:
		return q.paramErr
	case q.firstStep():
		return q.redirect()
	}
	err := q.begin(ctx, c)
	if err == nil {
		_, err = q.receive()
	}
	if err == nil {
		err = c.Publish(q.r.Context())
	}
	switch {
	case errors.Is(err, client.ErrExist):
		return alreadyExists.errorf("%s already exists", q.path)
	case errors.Is(err, client.ErrIsDir):
		return alreadyExists.errorf("%s already exists as a directory", q.path)
	case err != nil:
		return q.withRequestPath(err)
	}
	q.closeFile()
	scheme := "webhdfs"
	if q.Base.Scheme == "https" {
		scheme = "swebhdfs"
	}
	q.w.Header().Set("Location", (&url.URL{Scheme: scheme, Host: q.Base.Host, Path: encodeName(q.path)}).String())
	q.replyEmpty(http.StatusCreated)
	return nil
}

// begin creates the file and its parent directories. It makes all checks that are possible before
// the body is read.
func (q *request) begin(ctx context.Context, c *creation) error {
	old, err := c.Existing(ctx)
	if old != nil && old.Mode()&(fs.ModeNamedPipe|fs.ModeSocket|fs.ModeDevice) != 0 {
		err = alreadyExists.errorf("%s already exists as a fifo, a socket or a device", q.path)
	} else if old != nil {
		err = q.may(&old.Attr, permission.Write)
	} else if err == nil {
		err = q.checkNew(q.path, path.Base(q.path))
	}
	if err != nil {
		return err
	}
	for range beginTries {
		var dir *client.FileInfo
		if dir, err = q.parent(ctx, c.parents); err == nil {
			release := q.HoldIfInBucket(ctx, path.Dir(q.path), dir)
			if q.file, err = c.Begin(ctx, dir); err == nil {
				q.releaseDir = release
				return nil
			}
			release()
		}
		if !dfserr.IsGone(err) {
			break
		}
	}
	return err
}

// beginTries bounds how often a CREATE looks for its directory, which S3 can prune until it is
// held.
const beginTries = 8

// withRequestPath puts the request's path into the error of an unnamed file, which names only the
// directory.
func (q *request) withRequestPath(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: e.Op, Path: q.path, Err: e.Err}
	}
	return err
}

// writerWait is how long a request waits for another request that writes the same file.
const writerWait = 3 * time.Second

// openExclusive opens the request's file for writing, and locks it against other requests at all
// gateways and against programs that use flock. It evaluates the preconditions under that lock, and
// returns the length at that time.
func (q *request) openExclusive(ctx context.Context, flag int) (size int64, err error) {
	if q.file, err = q.FS.OpenFile(ctx, q.path, os.O_WRONLY|flag, 0); err != nil {
		return 0, q.notFoundError(err)
	}
	if _, err = q.file.TryLock(ctx, client.ExclusiveLock); errors.Is(err, client.ErrWouldBlock) {
		brief, cancel := context.WithTimeoutCause(ctx, writerWait, err)
		defer cancel()
		_, err = q.file.Lock(brief, client.ExclusiveLock)
		err = withCause(brief, err)
	}
	if err != nil {
		return 0, err
	}
	info, err := q.file.Info(ctx)
	if err != nil {
		return 0, err
	}
	return info.Size(), q.headers.Conditions.Check(ctx, q.FS, q.path, info)
}

// awaitLastByte waits until a chunkserver has the end of the file. A write cannot be cancelled, so
// one that waited instead would keep a slot that other transfers need.
func (q *request) awaitLastByte(size int64) error {
	if others, _ := q.Scheduler.Transfers(); others == 0 || size == 0 {
		return nil
	}
	ctx := q.r.Context()
	if f, err := q.FS.Open(ctx, q.path); err == nil { // The user may be allowed only to write.
		defer f.Close()
		_, _ = f.WithContext(ctx).ReadAt(make([]byte, 1), size-1) // The append reports its own errors.
	}
	return context.Cause(ctx)
}

// append appends the body to a file. If the body breaks off, the bytes already written stay, as in
// HDFS: readers may have seen them, and they may be hours of a log.
func (q *request) append(quick context.Context) error {
	if q.firstStep() {
		a, err := q.peekFile(quick)
		if err == nil {
			err = q.may(a, permission.Write)
		}
		if err != nil {
			return err
		}
		return q.redirect()
	}
	before, err := q.openExclusive(quick, os.O_APPEND)
	if err == nil {
		err = q.awaitLastByte(before)
	}
	if err != nil {
		return err
	}
	n, err := q.receive()
	var info *client.FileInfo
	if ctx := q.r.Context(); err == nil {
		if err = cmp.Or(q.file.Sync(ctx), q.file.LowLevel().Record(ctx, func() time.Time { return time.Time{} })); err == nil {
			info, err = q.file.Info(ctx)
		}
	}
	switch {
	case n == 0 && errors.Is(err, frontend.ErrOverloaded): // Nothing was written, so the client may repeat it.
		return err
	case err != nil:
		e := q.explain(err)
		if e.status >= http.StatusInternalServerError { // clients retry on 5xx, and would append the same bytes again
			q.logFailure(e, err)
			e = refused.errorf("%s: the APPEND failed partway (%v)", q.path, err)
		}
		return e.errorf("%s. The file had %d bytes before, and part of the body may have been appended", e.message, before)
	case info.Attr.Nlink == 0:
		return notFound.errorf("File does not exist: %s was deleted or replaced during this APPEND", q.path)
	case n > 0 && info.Size() != before+n:
		return refused.errorf("Another program wrote to %s during this APPEND without locking it, so its data may be interleaved with the body. The file had %d bytes before", q.path, before)
	}
	q.closeFile()
	return q.done(nil)
}

func (q *request) truncate(ctx context.Context) error {
	q.required("newlength")
	length := q.number("newlength", 0, 0, math.MaxInt64)
	if q.paramErr != nil {
		return q.paramErr
	}
	size, err := q.openExclusive(ctx, 0)
	switch {
	case err != nil:
		return err
	case length > size:
		return illegalArgument.errorf("Cannot truncate to a larger file size. Current size: %d, truncate size: %d.", size, length)
	}
	if err := q.file.Truncate(ctx, length); err != nil {
		return err
	}
	if err := q.file.Sync(ctx); err != nil {
		return err
	}
	if q.headers.Conditions.Any() { // A CREATE with the same condition takes no lock, and may have won.
		if info, err := q.file.Info(ctx); err != nil {
			return err
		} else if info.Attr.Nlink == 0 {
			return notFound.errorf("File does not exist: %s was deleted or replaced during this TRUNCATE", q.path)
		}
	}
	q.closeFile()
	return q.replyBool(true)
}
