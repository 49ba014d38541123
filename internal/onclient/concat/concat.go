// Package concat implements HDFS's concat for the shell and WebHDFS. It copies the bytes, because a
// chunk belongs to one file for life.
//
// No source is removed before its bytes are on stable storage in the target, and the target is cut
// back only by the bytes of sources that it has not removed. If the process dies, some bytes may
// exist twice, but none is lost, and a record on the target keeps the next call from appending them
// again. The package has no locks or goroutines of its own.
package concat

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/copymode"
)

// cutBackTimeout bounds the repair of the target, which runs even after the caller's context ends.
const cutBackTimeout = 30 * time.Second

// BadOperand is the error for a target or source that cannot be used. Nothing has changed.
type BadOperand string

func (b BadOperand) Error() string { return string(b) }

// Unfinished is the error after which the target has, or may have, more bytes than before.
// A call with the sources that still exist completes the work, or refuses.
type Unfinished string

func (u Unfinished) Error() string { return string(u) }

type source struct {
	path string
	info *client.FileInfo
}

func sizeOf(sources []source) (bytes int64) {
	for _, s := range sources {
		bytes += s.info.Size()
	}
	return bytes
}

// Files appends the sources to the target, in order, and removes them. All must be different
// regular files, and no other client may have the target open for writing. After any error but
// Unfinished, the files have their former contents. A lock of another program on the target gives
// client.ErrWouldBlock. user is the one for whom c acts.
//
// If a quota has no space for a copy of all sources, Files removes each before it copies the next.
func Files(ctx context.Context, c *client.Client, user uint32, target string, paths []string) error {
	sources, err := lookUp(ctx, c, user, target, paths)
	if err != nil {
		return err
	}
	lock, held, err := c.TryLock(ctx, target)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Unlock() }() // the data is synced, and each removal has checked the lock
	f := lock.File().WithContext(held)
	if slices.ContainsFunc(sources, func(s source) bool { return s.info.Attr.Inode == f.Inode() }) {
		return BadOperand(target + " has been replaced by one of the sources")
	}
	// A writer that takes no lock would lose what it appends during the copy.
	attr, otherWriters, err := c.Inodes().GetAttrShared(held, f.Inode())
	if err != nil {
		return err
	} else if otherWriters {
		return BadOperand("another client may have " + target + " open for writing; try again when it has closed the file")
	}
	if err := undoInterrupted(held, c, f, sources); err != nil {
		return err
	}
	if !fitOnlyOneByOne(held, c, target, attr.Replication, sources) {
		return move(held, c, lock, target, sources)
	}
	for i, s := range sources {
		if err := move(held, c, lock, target, sources[i:i+1]); err != nil && i > 0 {
			return Unfinished(fmt.Sprintf("the sources before %s were appended to %s and removed; of the others: %v", s.path, target, err))
		} else if err != nil {
			return err
		}
	}
	return nil
}

// fitOnlyOneByOne reports whether the target's quota has too little space for all sources, but
// enough if each is removed after its copy.
func fitOnlyOneByOne(ctx context.Context, c *client.Client, target string, replication int, sources []source) bool {
	q, err := c.QuotaAt(ctx, target)
	if err != nil || q.SpaceLimit == client.NoLimit || q.Counting {
		return false
	}
	free := q.SpaceLimit - q.Space
	var copied, freed int64
	for _, s := range sources {
		if copied += s.info.Size() * int64(replication); copied > free+freed {
			return false
		}
		if s.info.Attr.Nlink == 1 && path.Dir(s.path) == path.Dir(target) { // Others may free nothing there.
			freed += s.info.Size() * int64(s.info.Attr.Replication)
		}
	}
	return copied > free
}

// move appends sources to the locked target, and then removes them. held is the lock's context.
func move(held context.Context, c *client.Client, lock *client.Lock, target string, sources []source) error {
	f := lock.File().WithContext(held)
	before, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if err := c.Setxattr(held, target, recordAttr, recordOf(before, sources), client.XattrSet); err != nil {
		return err
	}
	if err := appendAll(held, c, f, sources); err != nil {
		return cutBack(held, c, f, before, err)
	}
	if err := checkSoleWriter(held, c, f, before+sizeOf(sources)); err != nil {
		// Cutting the target back could remove the other writer's bytes.
		return Unfinished(fmt.Sprintf("%v; no source was removed, but those up to %s were appended to %s", err, sources[len(sources)-1].path, target))
	}
	for removed, most := 0, client.MaxBatch-1; removed < len(sources); {
		part := sources[removed:min(removed+most, len(sources))]
		var b client.Batch
		b.If(lock.Held())
		for _, s := range part {
			b.If(client.Unchanged(s.path, s.info))
			b.Remove(s.path)
		}
		next := removed + len(part)
		b.Setxattr(target, recordAttr, recordOf(before+sizeOf(sources[:next]), sources[next:]))
		switch err := c.Commit(held, &b); {
		case err == nil:
			removed = next
		case len(part) > 1 && errors.Is(err, client.ErrTooBig): // as for small files in a snapshot
			most = len(part) / 2
		case removed == 0 && held.Err() == nil && errors.Is(err, client.ErrLocksLost):
			return cutBack(held, c, f, before, BadOperand("the target was replaced, or its lock was lost"))
		case removed == 0 && errors.Is(err, client.ErrConflict):
			return cutBack(held, c, f, before, BadOperand("a source has changed while it was copied"))
		case removed == 0 && (errors.Is(err, fs.ErrPermission) || errors.Is(err, client.ErrInvalid) || errors.Is(err, client.ErrTooBig)):
			return cutBack(held, c, f, before, err)
		default:
			return Unfinished(fmt.Sprintf("the sources up to %s were appended to %s, but those from %s on may still exist: %v",
				sources[len(sources)-1].path, target, part[0].path, err))
		}
	}
	removeRecord(held, c, f)
	return nil
}

// lookUp checks the operands, and notes the state in which each source may be removed.
func lookUp(ctx context.Context, c *client.Client, user uint32, target string, paths []string) (sources []source, err error) {
	seen := map[uint64]string{}
	for i, path := range append([]string{target}, paths...) {
		info, err := c.Lstat(ctx, path)
		switch {
		case err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, client.ErrNotDir):
			return nil, err
		case (err != nil || !info.Mode().IsRegular()) && i == 0:
			return nil, BadOperand("Target path " + path + " does not exist or is not file.")
		case err != nil || !info.Mode().IsRegular():
			return nil, BadOperand(path + " does not exist or is not file.")
		case i > 0 && client.InSnapshot(info.Attr.Inode):
			return nil, BadOperand(path + " is in a snapshot, so it cannot be removed")
		}
		switch other := seen[uint64(info.Attr.Inode)]; other {
		case "":
		case target:
			return nil, BadOperand("the src file " + path + " is the same with the target file " + target)
		default:
			return nil, BadOperand("the sources " + other + " and " + path + " are the same file")
		}
		if i > 0 && accessOf(info).ExposedByAppend(accessOf(sources[0].info), user) {
			return nil, BadOperand("more users can read the target " + target + " than the source " + path + "; change the permissions of one of them")
		}
		seen[uint64(info.Attr.Inode)] = path
		sources = append(sources, source{path, info})
	}
	return sources[1:], nil
}

func accessOf(info *client.FileInfo) copymode.Access {
	return copymode.Access{Mode: info.Mode(), UID: info.Attr.UID, GID: info.Attr.GID, ACL: info.Attr.ACL}
}

// appendAll writes the sources at the position of to, and makes the bytes and the length durable.
func appendAll(ctx context.Context, c *client.Client, to *client.File, sources []source) error {
	for _, s := range sources {
		if err := appendOne(ctx, c, to, s); err != nil {
			return err
		}
	}
	if err := to.Sync(ctx); err != nil {
		return err
	}
	return to.LowLevel().Record(ctx, func() time.Time { return time.Time{} })
}

// checkSoleWriter returns an error if another client has the target open for writing, or has
// changed its length. That client may overwrite the copied bytes.
func checkSoleWriter(ctx context.Context, c *client.Client, f *client.File, length int64) error {
	now, otherWriters, err := c.Inodes().GetAttrShared(ctx, f.Inode())
	if err == nil && (otherWriters || now.Size != length) {
		return errors.New("another client has opened the target for writing during the copy")
	}
	return err
}

func appendOne(ctx context.Context, c *client.Client, to *client.File, s source) error {
	from, err := c.Open(ctx, s.path)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }() // it was only read
	n, err := to.ReadFrom(io.LimitReader(from.WithContext(ctx), s.info.Size()))
	if err == nil && (n != s.info.Size() || from.Inode() != s.info.Attr.Inode) {
		err = BadOperand(s.path + " has changed while it was copied")
	}
	return err
}

// cutBack restores the target's length after the failure cause, and returns the error to report.
func cutBack(ctx context.Context, c *client.Client, f *client.File, length int64, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cutBackTimeout)
	defer cancel()
	if err := f.LowLevel().UnderLocks(ctx, func(ctx context.Context) error { return truncate(ctx, c, f, length) }); err != nil {
		return Unfinished(fmt.Sprintf("%v; no source was removed, but %s could not be cut back to its %d bytes: %v", cause, f.Name(), length, err))
	}
	removeRecord(ctx, c, f)
	return cause
}

// truncate uses a new handle, because a failed write makes every later call of f fail.
func truncate(ctx context.Context, c *client.Client, f *client.File, length int64) error {
	again, err := c.OpenFile(ctx, f.Name(), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if again.Inode() != f.Inode() {
		err = errors.New("the path leads to another file now")
	} else {
		err = again.Truncate(ctx, length)
	}
	return errors.Join(err, again.WithContext(ctx).Close())
}
