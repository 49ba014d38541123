package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/auth"
)

// uploadsDir is the directory with the uploads of one user in one directory of a bucket.
type uploadsDir struct {
	home  string // the key of the directory that holds it
	owner uint32
}

func (d uploadsDir) pathIn(b Bucket) string {
	return b.path(fmt.Sprintf("%s%s-%d", d.home, reservedPrefix, d.owner))
}

// uploadsOwner returns the user whose uploads directory has a name, if it is that of one.
func uploadsOwner(name string) (uint32, bool) {
	text, reserved := strings.CutPrefix(name, reservedPrefix+"-")
	uid, notNumber := strconv.ParseUint(text, 10, 32)
	return uint32(uid), reserved && notNumber == nil
}

// open returns the bucket through which the user reaches the uploads in a directory, and a function
// that gives the context for calls on that directory and its entries.
//
// Uploads are private, because whoever could change one could make its user write to any file. So
// for the bucket's owner and root, the gateway acts as the uploads' user. It does so only in a
// directory that the caller's own key has found inside the bucket without following a link.
func (d uploadsDir) open(ctx context.Context, b Bucket) (Bucket, func(context.Context) context.Context, error) {
	uid := b.caller().UID
	if d.owner == uid {
		return b, func(ctx context.Context) context.Context { return ctx }, nil
	}
	r, err := b.routeTo(ctx, d.home)
	if hasCode(err, s3err.AccessDenied) || err == nil && uid != r.dirs[0].Attr.UID && uid != 0 {
		err = client.ErrPermission
	}
	if err != nil {
		return b, nil, err
	}
	path := d.pathIn(b)
	dir, err := b.lstat(r.pin(ctx), path)
	if err != nil || !dir.IsDir() || dir.Attr.UID != d.owner {
		return b, nil, cmp.Or(err, client.ErrNotExist)
	}
	store, user := *b.Store, *b.Principal
	user.User = client.Caller{UID: d.owner, GID: auth.Nobody}
	user.FS = b.Unlimited.As(user.User)
	store.Principal, b.Store = &user, &store
	return b, func(ctx context.Context) context.Context { return client.Below(ctx, path, dir.Dir()) }, nil
}

// remove removes the directory with its uploads. In that of another user it removes nothing but
// uploads, because the bucket's owner can give this name to any directory of that user.
func (d uploadsDir) remove(ctx context.Context, b Bucket, path string) error {
	err := briefly(ctx, func(ctx context.Context) error { return b.FS.RemoveAll(ctx, path) })
	if !errors.Is(err, client.ErrPermission) || b.ReadOnly || path != d.pathIn(b) {
		return err
	}
	as, pin, err := d.open(ctx, b)
	if err != nil {
		return err
	}
	err = as.eachEntry(pin(ctx), path, "", func(e client.XattrInfo) (bool, error) {
		if !isUpload(e) {
			return false, client.ErrNotEmpty
		}
		return true, briefly(pin(ctx), func(ctx context.Context) error { return as.FS.RemoveAll(ctx, path+"/"+e.Name()) })
	})
	if err != nil {
		return err
	}
	return b.rmdir(ctx, path)
}

// isUpload reports whether an entry of an uploads directory is an upload, which may have ended.
func isUpload(e client.XattrInfo) bool {
	_, ok := parseUploadID(strings.TrimPrefix(e.Name(), endedPrefix))
	return ok && e.IsDir() && decodeRecord(e.Value).key != ""
}

// uploadsDirsIn returns the uploads directories in one directory. The user's own comes first, even
// if it does not exist, because the user need not be able to list its home.
func (b Bucket) uploadsDirsIn(ctx context.Context, home string) ([]uploadsDir, error) {
	dirs := []uploadsDir{{home, b.caller().UID}}
	err := b.eachEntry(ctx, b.path(home), reservedPrefix, func(e client.XattrInfo) (bool, error) {
		if uid, ok := uploadsOwner(e.Name()); ok && e.IsDir() && uid == e.Attr.UID && uid != dirs[0].owner {
			dirs = append(dirs, uploadsDir{home, uid})
		}
		return strings.HasPrefix(e.Name(), reservedPrefix), nil
	})
	return dirs, unlessHidden(err)
}

// unlessHidden drops an error which says that the user cannot see a directory.
func unlessHidden(err error) error {
	if isAbsent(err) || errors.Is(err, client.ErrStaleInode) || errors.Is(err, client.ErrPermission) {
		return nil
	}
	return err
}

// maxSearchPages bounds the pages of directories that one search for uploads reads.
const maxSearchPages = 256

// findUploadsDirs returns the directories that may have uploads with a prefix. It looks in the
// directories of the prefix and of the path to which the user is confined, and then searches below
// the prefix, level by level.
func (b Bucket) findUploadsDirs(ctx context.Context, prefix string) (found []uploadsDir, _ error) {
	homes := ancestorKeys(prefix)
	queue := []string{homes[len(homes)-1]}
	if queue[0] != "" && CheckKey(queue[0]) != nil {
		return nil, nil
	}
	if within, ok := strings.CutPrefix(b.Path, b.dir+"/"); ok {
		homes = slices.Compact(slices.Sorted(slices.Values(append(homes, ancestorKeys(within+"/")...))))
	}
	for _, home := range homes {
		dirs, err := b.uploadsDirsIn(ctx, home)
		if err != nil {
			return nil, err
		}
		found = append(found, dirs...)
	}
	after, seen := "", uint32(0)
	for pages := 0; len(queue) > 0 && pages < maxSearchPages; pages++ {
		home := queue[0]
		page, err := b.readDir(ctx, b.path(home), after, pageEntries)
		if unlessHidden(err) != nil {
			return nil, err
		}
		for _, e := range page.Entries {
			if after = e.Name(); !e.IsDir() {
				continue
			}
			seen++
			uid, holdsUploads := uploadsOwner(after)
			switch dir := (uploadsDir{home, uid}); {
			case holdsUploads && uid == e.Attr.UID && !slices.Contains(found, dir):
				found = append(found, dir)
			case CheckKey(after) == nil && strings.HasPrefix(home+after, prefix) && subdirectories(&e.Attr) > 0 && len(queue) < maxSearchPages:
				queue = append(queue, home+after+"/")
			}
		}
		if err != nil || page.End || seen >= subdirectories(&page.Dir.Attr) {
			queue, after, seen = queue[1:], "", 0
		}
	}
	return found, nil
}

func subdirectories(dir *client.Attr) uint32 { return max(dir.Nlink, 2) - 2 }
