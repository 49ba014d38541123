package objects

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
)

// Bucket is the name of a bucket, which need not exist.
type Bucket struct {
	*Store
	dir string
	// link is the bucket's entry in the root, if that is a link which the user's key cannot follow.
	// dir is then its target.
	link string
}

func errBucketName() error {
	return s3err.New(s3err.InvalidBucketName, "The specified bucket is not valid.")
}

// Bucket checks a bucket's name. It does not call the master.
func (s *Store) Bucket(name string) (Bucket, error) {
	if !IsBucketName(name) {
		return Bucket{}, errBucketName()
	}
	return Bucket{Store: s, dir: path.Join(s.Root, name)}, nil
}

// Resolve lets a confined key use a bucket that is a link to its directory, or to one above or
// below it. The link itself lies outside that directory, so the master would not follow it.
func (b Bucket) Resolve(ctx context.Context) (Bucket, error) {
	overlaps := func(dir string) bool {
		x, y := strings.TrimSuffix(dir, "/")+"/", strings.TrimSuffix(b.Path, "/")+"/"
		return strings.HasPrefix(x, y) || strings.HasPrefix(y, x)
	}
	if b.Path == "/" || overlaps(b.dir) {
		return b, nil
	}
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	target, err := b.Unlimited.Readlink(ctx, b.dir)
	if frontend.IsUnavailable(err) {
		return b, err
	}
	if !path.IsAbs(target) {
		target = b.Root + "/" + target
	}
	if target = path.Clean(target); err == nil && target != "/" && overlaps(target) {
		b.link, b.dir = b.dir, target
	}
	return b, nil
}

// path returns the path of a checked key.
func (b Bucket) path(key string) string { return strings.TrimSuffix(b.dir+"/"+key, "/") }

// directory describes the bucket's directory.
func (b Bucket) directory(ctx context.Context) (*client.FileInfo, error) {
	info, err := b.stat(ctx, b.dir)
	if isAbsent(err) || err == nil && !info.IsDir() {
		return nil, errNoSuchBucket()
	}
	return info, err
}

// Check returns an error unless the bucket exists.
func (b Bucket) Check(ctx context.Context) error {
	_, err := b.directory(ctx)
	return err
}

// enter is directory for a user who must be able to search it.
func (b Bucket) enter(ctx context.Context) (*client.FileInfo, error) {
	info, err := b.directory(ctx)
	if err == nil && (info.Attr.CheckAccess(b.caller(), search) != nil || b.Anonymous && !othersMay(&info.Attr, search)) {
		return nil, &fs.PathError{Op: "enter", Path: b.dir, Err: client.ErrPermission}
	}
	return info, err
}

// CheckAccess returns an error unless the bucket exists, and the user may enter it.
func (b Bucket) CheckAccess(ctx context.Context) error {
	_, err := b.enter(ctx)
	return err
}

// missing returns the error for something that is not in the bucket, unless the bucket itself is
// missing.
func (b Bucket) missing(ctx context.Context, otherwise error) error {
	if err := b.Check(ctx); err != nil {
		return err
	}
	return otherwise
}

// Create makes the bucket's directory with the given tags. If m asks for no Access, it is private,
// unless the root has a default ACL.
func (b Bucket) Create(ctx context.Context, m Metadata) error {
	// Clients such as rclone create a bucket before every upload, and expect to hear that it exists
	// even if they could not have created it.
	switch info, err := b.stat(ctx, b.dir); {
	case err == nil:
		return b.errExists(info)
	case !isAbsent(err):
		return err
	case !isNewBucketName(path.Base(b.dir)):
		return errBucketName()
	}
	root, err := b.ensureRoot(ctx)
	if err != nil {
		return err
	}
	modes := frontend.Modes{Masked: 0o700, Unmasked: 0o777}
	switch m.Access {
	case PublicRead:
		modes.Masked = 0o755
	case Private:
		modes.Unmasked = 0o700
	}
	var batch client.Batch
	if batch.Mkdir(b.dir, modes.In(root)); len(m.Tags) > 0 {
		batch.Setxattr(b.dir, recordAttr, (&record{Metadata: Metadata{Tags: m.Tags}}).encode())
	}
	err = tooLarge(b.commit(ctx, &batch))
	if err == nil && m.Access == PublicRead && root.Attr.DefaultACL != "" {
		return b.SetAccess(ctx, "", PublicRead)
	}
	if errors.Is(err, client.ErrExist) {
		info, _ := b.stat(ctx, b.dir)
		return b.errExists(info)
	}
	return err
}

// ensureRoot describes the directory of the buckets. It creates a missing one if the user may.
func (s *Store) ensureRoot(ctx context.Context) (*client.FileInfo, error) {
	root, err := s.stat(ctx, s.Root)
	if !isAbsent(err) {
		return root, err
	}
	err = briefly(ctx, func(ctx context.Context) error { return s.FS.Mkdir(ctx, s.Root, 0o755) })
	if err == nil || errors.Is(err, client.ErrExist) {
		root, err = s.stat(ctx, s.Root)
	}
	if err != nil && unlessHidden(err) == nil {
		return nil, s3err.New(s3err.AccessDenied, "The directory for buckets, %s, does not exist. Ask an administrator to create it.", s.Root)
	}
	return root, err
}

// Tags returns the bucket's tags.
func (b Bucket) Tags(ctx context.Context) ([]Tag, error) {
	page, err := b.readDir(ctx, b.dir, "", 1)
	if isAbsent(err) {
		err = errNoSuchBucket()
	}
	return decodeRecord(page.Dir.Value).Tags, err
}

// SetTags replaces the bucket's tags. It keeps the rest of the directory's record, because the
// target of a link can also be an object in another bucket.
func (b Bucket) SetTags(ctx context.Context, tags []Tag) error {
	page, err := b.readDir(ctx, b.dir, "", 1)
	if isAbsent(err) {
		return errNoSuchBucket()
	} else if err != nil {
		return err
	}
	r := decodeRecord(page.Dir.Value)
	r.Tags = tags
	return tooLarge(briefly(ctx, func(ctx context.Context) error {
		return b.FS.Setxattr(ctx, b.dir, recordAttr, r.encode(), client.XattrSet)
	}))
}

// errExists says whether the user can use what has the bucket's name. info may be nil.
func (b Bucket) errExists(info *client.FileInfo) error {
	if info != nil && info.IsDir() && (info.Attr.UID == b.caller().UID || info.Attr.CheckAccess(b.caller(), write) == nil || strings.HasPrefix(b.Path, b.dir+"/")) {
		return s3err.New(s3err.BucketAlreadyOwnedByYou, "Your previous request to create the named bucket succeeded and you already own it.")
	}
	return s3err.New(s3err.BucketAlreadyExists, "The requested bucket name is not available. Please select a different name and try again.")
}

func errBucketNotEmpty() error {
	return s3err.New(s3err.BucketNotEmpty, "The bucket you tried to delete is not empty.")
}

// Remove deletes a bucket that has no objects, with its empty directories and unfinished uploads.
// If the bucket is a link, it removes only the link.
func (b Bucket) Remove(ctx context.Context) error {
	if b.link != "" {
		return &fs.PathError{Op: "remove", Path: b.link, Err: client.ErrOutside}
	}
	if err := b.Check(ctx); err != nil {
		return err
	}
	info, err := b.lstat(ctx, b.dir)
	if err == nil {
		err = b.clear(ctx, b.dir, false)
	}
	switch {
	case err != nil:
	case info.IsDir():
		// The master checks permissions before emptiness, so a user who may not remove the bucket
		// loses no uploads.
		if err = b.rmdir(ctx, b.dir); errors.Is(err, client.ErrNotEmpty) {
			err = b.clear(ctx, b.dir, true)
		}
	default:
		err = briefly(ctx, func(ctx context.Context) error { return b.FS.Unlink(ctx, b.dir) })
	}
	switch {
	case errors.Is(err, client.ErrNotEmpty):
		return errBucketNotEmpty()
	case isAbsent(err), errors.Is(err, client.ErrStaleInode):
		return b.missing(ctx, errBucketNotEmpty())
	}
	return err
}

// clear returns an error unless a directory holds only uploads, and directories that no PUT has
// named. With remove, it removes those and the directory. It cannot remove an object that appears
// meanwhile.
func (b Bucket) clear(ctx context.Context, dir string, remove bool) error {
	err := b.eachEntry(ctx, dir, "", func(e client.XattrInfo) (bool, error) {
		entry := dir + "/" + e.Name()
		uid, holdsUploads := uploadsOwner(e.Name())
		switch {
		case e.IsDir() && holdsUploads:
			if !remove {
				return true, nil
			}
			return true, uploadsDir{parentKey(entry[len(b.dir)+1:]), uid}.remove(ctx, b, entry)
		case e.IsDir() && decodeRecord(e.Value).etag == "":
			return true, b.clear(client.Below(ctx, entry, e.Dir()), entry, remove)
		}
		return false, s3err.New(s3err.BucketNotEmpty, "The bucket you tried to delete is not empty. It contains %q.", entry[len(b.dir)+1:])
	})
	if err != nil || !remove {
		return err
	}
	return b.rmdir(ctx, dir)
}

// BucketInfo describes a bucket.
type BucketInfo struct {
	Name    string
	Created time.Time
}

// Buckets returns at most limit buckets whose names have a prefix and sort after the name after,
// and reports whether more follow.
func (s *Store) Buckets(ctx context.Context, prefix, after string, limit int) (list []BucketInfo, more bool, err error) {
	err = s.eachEntry(ctx, s.Root, max(after, nameBefore(prefix)), func(e client.XattrInfo) (bool, error) {
		if !strings.HasPrefix(e.Name(), prefix) {
			return false, nil
		}
		isDir := e.IsDir()
		if e.Type() == fs.ModeSymlink {
			target, err := s.linkTarget(ctx, path.Join(s.Root, e.Name()))
			if err != nil {
				return false, err
			}
			isDir = target != nil && target.IsDir()
		}
		if isDir && IsBucketName(e.Name()) {
			if more = len(list) == limit; !more {
				list = append(list, BucketInfo{e.Name(), e.Attr.Btime})
			}
		}
		return !more, nil
	})
	if isAbsent(err) {
		err = nil
	}
	return list, more, err
}

// linkTarget describes the target of a symbolic link. It returns nil if there is none that the user
// can reach.
func (s *Store) linkTarget(ctx context.Context, link string) (*client.FileInfo, error) {
	target, err := s.stat(ctx, link)
	if isAbsent(err) || errors.Is(err, client.ErrPermission) && !errors.Is(err, client.ErrNoAccess) {
		return nil, nil
	}
	return target, err
}
