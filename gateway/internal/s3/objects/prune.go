package objects

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// pruneImplicit prunes a directory and its ancestors as far as PUTs have created them, and reports
// whether the directory is gone.
func (b Bucket) pruneImplicit(ctx context.Context, dirKey string) bool {
	r, err := b.routeTo(ctx, dirKey)
	return err == nil && r.prune(ctx, false)
}

// prune removes the route's directories from the bottom, as far as they are unused, and reports
// whether it has removed any. Unless the caller has just emptied the last one, it removes only
// implicit directories. It ignores errors: a directory that stays is listed, and can be deleted.
func (r route) prune(ctx context.Context, emptied bool) (some bool) {
	for len(r.dirs) > 1 {
		key := r.keys[len(r.dirs)-1]
		r.dirs = r.dirs[:len(r.dirs)-1]
		if !r.removeIfUnused(ctx, key, emptied) {
			break
		}
		some = true
	}
	return some
}

// originOf returns the mark of a directory that a PUT creates. above is the nearest directory that
// exists already, and has the key aboveKey. The mark does not fit a copy of the directory, or the
// directory after a move. Its own inode is unknown before the commit.
func originOf(dirKey, aboveKey string, above *client.FileInfo) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", uint64(above.Attr.Inode), dirKey[len(aboveKey):]))
	return fmt.Sprintf("%x", sum[:8])
}

// createdHere reports whether the origin of a directory below the route fits its place.
func (r route) createdHere(dirKey, origin string) bool {
	for i, above := range r.dirs {
		if origin == originOf(dirKey, r.keys[i], above) {
			return true
		}
	}
	return false
}

// removeIfUnused removes an empty directory from the route's last one if nothing is lost with it,
// and reports whether it is gone.
func (r route) removeIfUnused(ctx context.Context, dirKey string, emptied bool) bool {
	b, path, parent := r.b, r.b.path(dirKey), r.dirs[len(r.dirs)-1]
	pinned := r.pin(ctx)
	page, err := b.readDir(pinned, path, "", 1)
	if err == nil && len(page.Entries) == 0 && mayBeHeld(page.Dir) && b.RemoveExpiredHolds(pinned, path) {
		page, err = b.readDir(pinned, path, "", 1)
	}
	if err != nil || len(page.Entries) > 0 {
		return false
	}
	mark, attr := decodeRecord(page.Dir.Value), page.Dir.Attr
	if r.linked && !r.createdHere(dirKey, mark.origin) {
		return false
	}
	// WebHDFS sets setgid, which means nothing where only the owner can create files.
	if attr.Xattrs == 0 && attr.Mode&0o022 == 0 && parent.Mode()&fs.ModeSetgid == 0 {
		attr.Mode &^= fs.ModeSetgid
	}
	plain := mark.implicit && len(mark.Tags) == 0 && attr.Xattrs == 1 || emptied && attr.Xattrs == 0
	if !plain || !isAsNew(&attr, parent, b.caller()) || r.isConfigured(pinned, dirKey) || b.isBucketTarget(ctx, dirKey, attr.Inode) {
		return false
	}
	var batch client.Batch
	batch.If(client.Unchanged(path, page.Dir.FileInfo))
	batch.Remove(path)
	return b.commit(pinned, &batch) == nil
}

// mayBeHeld reports whether a directory has an extended attribute other than its record.
func mayBeHeld(dir client.XattrInfo) bool {
	return dir.Attr.Xattrs > 1 || dir.Attr.Xattrs > 0 && len(dir.Value) == 0
}

// isConfigured reports whether a directory may have a quota, a storage policy, settings for
// snapshots, an expiry rule, or a key of the user that is confined to it.
func (r route) isConfigured(ctx context.Context, dirKey string) bool {
	b := r.b
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	if sums, _, err := b.FS.Sums(ctx, b.path(dirKey)); err != nil || sums.Quota.IsSet() {
		return true
	}
	if p, err := b.FS.Admin().PolicyAt(ctx, b.path(dirKey)); err != nil || p != nil && !p.Inherited {
		return true
	}
	if _, about, err := b.FS.AllSnapshots(ctx, b.path(dirKey)); err != nil || about.Allowed || len(about.Rules) > 0 {
		return true
	}
	if clauses, err := b.expiryOf(ctx, dirKey); err != nil || len(clauses) > 0 {
		return true
	}
	// A key's path has no links, but the root of the buckets may, and the bucket may be one.
	end := strings.TrimPrefix(b.path(dirKey), b.Root)
	if r.linked {
		end = path.Join("/", dirKey)
	}
	keys, err := b.Unlimited.AccessKeys().List(ctx, client.ListKeysOptions{})
	return err != nil || slices.ContainsFunc(keys, func(k client.Key) bool { return strings.HasSuffix(k.Path, end) })
}

// isBucketTarget reports whether another bucket may be a link to a directory.
func (b Bucket) isBucketTarget(ctx context.Context, dirKey string, dir client.InodeID) bool {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	buckets, err := b.Unlimited.ReadDir(ctx, b.Root)
	return unlessHidden(err) != nil || slices.ContainsFunc(buckets, func(e *client.FileInfo) bool {
		if path.Base(e.Attr.Target) != path.Base(dirKey) {
			return false
		}
		target, err := b.Unlimited.Peek(ctx, path.Join(b.Root, e.Name()), false)
		return unlessHidden(err) != nil || err == nil && target.Attr.Inode == dir
	})
}

// othersMayPrune reports whether another user may prune the directory of a destination. Only owners
// prune, and only directories to which others can write by a default ACL alone, or as root.
func (b Bucket) othersMayPrune(to *destination) bool {
	uid := b.caller().UID
	return to.dirKey != "" && to.dir.Attr.UID != uid && (to.dir.Attr.DefaultACL != "" || uid == 0)
}

// survivesPruning reports whether the user could create again what others may prune on the way to a
// destination.
func (b Bucket) survivesPruning(ctx context.Context, to *destination) bool {
	wholeBucket := b.Path == "/" || strings.HasPrefix(b.dir+"/", b.Path+"/")
	return !b.othersMayPrune(to) || wholeBucket && b.lastClosedDepth(ctx, to) < 0
}

// lastClosedDepth returns the depth of the lowest directory in which the user could not create
// again what others may prune on the way to a destination, or -1. The bucket has depth 0.
func (b Bucket) lastClosedDepth(ctx context.Context, to *destination) int {
	if !b.othersMayPrune(to) {
		return -1
	}
	for depth, key := range slices.Backward(ancestorKeys(parentKey(to.dirKey))) {
		if dir, err := b.stat(ctx, b.path(key)); err == nil && dir.Attr.CheckAccess(b.caller(), write) != nil {
			return depth
		}
	}
	return -1
}
