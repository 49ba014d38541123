package webhdfs

import (
	"context"
	"io/fs"
	"math"
	"time"

	"dfs/internal/dfs"
)

func (q *request) setPermission(ctx context.Context) error {
	mode := q.mode("permission", 0o755)
	if q.paramErr != nil {
		return q.paramErr
	}
	info, err := q.FS.Peek(ctx, q.path, false)
	if err != nil {
		return q.notFoundError(err)
	}
	if info.IsDir() { // clients can neither see nor set this bit
		mode |= info.Mode() & fs.ModeSetgid
	}
	if err := q.FS.Chmod(ctx, q.path, mode); err != nil {
		return err
	}
	return q.done(q.restoreSetgid(ctx, &info.Attr, &mode))
}

func (q *request) setOwner(ctx context.Context) error {
	id := func(param string, find func(string) (uint32, bool)) int {
		if !q.params.Has(param) {
			return -1
		}
		n, ok := find(q.params.Get(param))
		if !ok {
			q.refuse(invalid(param, "%q does not exist on the gateway's machine; create it there, with the id that it has on the other machines", q.params.Get(param)))
		}
		return int(n)
	}
	uid, gid := id("owner", q.d.names.UID), id("group", q.d.names.GID)
	switch {
	case q.paramErr != nil:
		return q.paramErr
	case uid < 0 && gid < 0:
		return illegalArgument.errorf("Both owner and group are empty.")
	}
	return q.done(q.notFoundError(q.FS.Chown(ctx, q.path, uid, gid)))
}

func (q *request) setTimes(ctx context.Context) error {
	at := func(param string) (t time.Time) {
		if ms := q.number(param, -1, -1, math.MaxInt64/int64(time.Millisecond)); ms >= 0 {
			t = time.UnixMilli(ms)
		}
		return t
	}
	atime, mtime := at("accesstime"), at("modificationtime")
	if q.paramErr != nil {
		return q.paramErr
	}
	return q.done(q.notFoundError(q.FS.Chtimes(ctx, q.path, atime, mtime)))
}

// setReplication answers false if the path is not a regular file.
func (q *request) setReplication(ctx context.Context) error {
	n := q.number("replication", dfs.DefaultReplication, 1, dfs.MaxReplication)
	if q.paramErr != nil {
		return q.paramErr
	}
	info, err := q.FS.Peek(ctx, q.path, false)
	if absent(err) || err == nil && !info.Mode().IsRegular() {
		return q.replyBool(false)
	}
	if err == nil {
		err = q.FS.SetReplication(ctx, q.path, int(n))
	}
	if err != nil {
		return err
	}
	return q.replyBool(true)
}
