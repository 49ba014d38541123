package objects

import (
	"context"
	"errors"
	"io"
	"os"

	"dfs/client"
	"dfs/gateway/frontend"
	"dfs/gateway/s3/payload"
	"dfs/gateway/s3/s3err"
)

// Content is an open object. Its description and its bytes belong to one file, even if the key is
// replaced meanwhile.
type Content struct {
	Object
	// File is nil for a directory.
	File *client.File
}

// Open opens an object for reading. The caller closes it.
func (b Bucket) Open(ctx context.Context, key string) (*Content, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	if isDirKey(key) {
		e, err := b.lookUp(ctx, key)
		if err != nil {
			return nil, err
		} else if e.object == nil {
			return nil, b.missing(ctx, errNoSuchKey())
		}
		return &Content{Object: *e.object}, nil
	}
	f, err := b.openFile(ctx, b.path(key), os.O_RDONLY)
	if isAbsent(err) {
		return nil, b.missing(ctx, errNoSuchKey())
	} else if err != nil {
		return nil, err
	}
	o, err := b.describe(ctx, key, f)
	if err != nil {
		closeFile(ctx, f)
		return nil, err
	}
	return &Content{o, f}, nil
}

func (b Bucket) describe(ctx context.Context, key string, f *client.File) (Object, error) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	a, otherWriters, err := b.FS.Inodes().GetAttrShared(ctx, f.Inode())
	if err != nil {
		return Object{}, err
	}
	if !a.Mode.IsRegular() {
		return Object{}, errNoSuchKey()
	}
	var value []byte
	if a.Xattrs > 0 {
		if value, err = f.Getxattr(ctx, recordAttr); err != nil && !errors.Is(err, client.ErrNoAttr) {
			return Object{}, err
		}
	}
	o := fileObject(key, &a, value)
	if otherWriters { // Their bytes arrive before the modification time changes.
		o.Checksum = Checksum{}
	}
	return o, nil
}

// Close releases the file.
func (c *Content) Close(ctx context.Context) { closeFile(ctx, c.File) }

// PartSizes returns the sizes of the parts from which the object was made, or nil if it was not
// made by a multipart upload.
func (c *Content) PartSizes(ctx context.Context) ([]int64, error) {
	if c.record.upload == "" || c.File == nil {
		return nil, nil
	}
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	value, err := c.File.Getxattr(ctx, partsAttr)
	if errors.Is(err, client.ErrNoAttr) {
		err = nil
	}
	return decodeSizes(value, c.Size), err
}

// Body returns n bytes at off as the source of a copy, with a checksum by the given algorithm
// unless that is empty. The body fails if the file's size or modification time changes meanwhile.
func (c *Content) Body(ctx context.Context, off, n int64, algorithm payload.Algorithm) Body {
	if c.File == nil {
		return NewBody(io.MultiReader(), 0, algorithm)
	}
	return NewBody(io.MultiReader(io.NewSectionReader(c.File.WithContext(ctx), off, n), unchangedCheck{ctx, c}), n, algorithm)
}

// unchangedCheck is an empty reader that fails if a file has changed since it was opened.
type unchangedCheck struct {
	ctx context.Context
	c   *Content
}

// Read implements io.Reader.
func (u unchangedCheck) Read([]byte) (int, error) {
	info, err := u.c.File.Info(u.ctx)
	switch {
	case err != nil:
		return 0, err
	case info.Size() != u.c.Size || !info.ModTime().Equal(u.c.Modified):
		return 0, s3err.New(s3err.OperationAborted, "The source's file was written during the copy. Try again.")
	}
	return 0, io.EOF
}
