package objects

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/frontend"
	"dfs/gateway/s3/s3err"
)

// Bucket is the name of a bucket, which need not exist.
type Bucket struct {
	*Store
	dir string
}

func errBucketName() error {
	return s3err.New(s3err.InvalidBucketName, "The specified bucket is not valid.")
}

// Bucket checks a bucket's name. It does not call the master.
func (s *Store) Bucket(name string) (Bucket, error) {
	if !IsBucketName(name) {
		return Bucket{}, errBucketName()
	}
	return Bucket{s, path.Join(s.Root, name)}, nil
}

// path returns the path of a checked key.
func (b Bucket) path(key string) string { return strings.TrimSuffix(b.dir+"/"+key, "/") }

// Check returns an error unless the bucket exists.
func (b Bucket) Check(ctx context.Context) error {
	info, err := b.stat(ctx, b.dir)
	if isAbsent(err) || err == nil && !info.IsDir() {
		return errNoSuchBucket()
	}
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

// Create makes the bucket's directory.
func (b Bucket) Create(ctx context.Context) error {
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
	root, err := b.stat(ctx, b.Root)
	if isAbsent(err) {
		return s3err.New(s3err.AccessDenied, "The directory for buckets, %s, does not exist. Ask an administrator to create it.", b.Root)
	} else if err != nil {
		return err
	}
	err = briefly(ctx, func(ctx context.Context) error { return b.FS.Mkdir(ctx, b.dir, frontend.DefaultModes(0o777).In(root)) })
	if errors.Is(err, client.ErrExist) {
		info, _ := b.stat(ctx, b.dir)
		return b.errExists(info)
	}
	return err
}

// errExists says whether the user can use what has the bucket's name. info may be nil.
func (b Bucket) errExists(info *client.FileInfo) error {
	if info != nil && info.IsDir() && (info.Attr.UID == b.caller().UID || b.mayWrite(&info.Attr) == nil || strings.HasPrefix(b.Path, b.dir+"/")) {
		return s3err.New(s3err.BucketAlreadyOwnedByYou, "Your previous request to create the named bucket succeeded and you already own it.")
	}
	return s3err.New(s3err.BucketAlreadyExists, "The requested bucket name is not available. Please select a different name and try again.")
}

func errBucketNotEmpty() error {
	return s3err.New(s3err.BucketNotEmpty, "The bucket you tried to delete is not empty.")
}

// Remove deletes a bucket that has no objects, and its unfinished uploads. If the bucket is a link,
// it removes only the link.
func (b Bucket) Remove(ctx context.Context) error {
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
	case isAbsent(err):
		return b.missing(ctx, errBucketNotEmpty())
	}
	return err
}

// clear returns ErrNotEmpty unless a directory holds only uploads and implicit directories. With
// remove, it removes those and the directory. It cannot remove an object that appears meanwhile.
func (b Bucket) clear(ctx context.Context, dir string, remove bool) error {
	err := b.eachEntry(ctx, dir, "", func(e client.XattrInfo) (bool, error) {
		entry := dir + "/" + e.Name()
		switch {
		case e.IsDir() && isUploadsDir(e.Name()):
			if !remove {
				return true, nil
			}
			return true, briefly(ctx, func(ctx context.Context) error { return b.FS.RemoveAll(ctx, entry) })
		case e.IsDir() && decodeRecord(e.Value).implicit:
			return true, b.clear(ctx, entry, remove)
		}
		return false, client.ErrNotEmpty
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
