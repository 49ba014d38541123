package objects

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/payload"
)

// Content is an open object. Its description and its bytes belong to one file, even if the key is
// replaced meanwhile.
type Content struct {
	Object
	// File is nil for a directory.
	File *client.File

	store *Store
	state
	stored  record  // as the file has it, even if it is outdated
	readers readers // set by OpenSource
}

// Open opens an object to describe it. The caller closes it.
func (b Bucket) Open(ctx context.Context, key string) (*Content, error) {
	c, err := b.open(ctx, key)
	if err == nil && c.writing() {
		c.ExpectWrites(ctx)
	}
	return c, err
}

// open is Open without the checksum of a file that is being written.
func (b Bucket) open(ctx context.Context, key string) (*Content, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	dirKey := key[:strings.LastIndexByte(key, '/')+1]
	confined, err := b.confine(ctx, dirKey)
	var c *Content
	switch {
	case err != nil:
	case isDirKey(key):
		c, err = b.openDirectory(confined, key)
	default:
		c, err = b.openRegular(confined, key)
	}
	if isAbsent(err) {
		return nil, b.missing(ctx, errNoSuchKey())
	} else if err == nil && b.Anonymous && !othersMay(&c.attr, read) {
		c.Close(ctx)
		return nil, client.ErrPermission
	}
	return c, err
}

func (b Bucket) openDirectory(ctx context.Context, key string) (*Content, error) {
	e, err := b.lookUp(ctx, key)
	if err != nil || e.object == nil {
		return nil, cmp.Or(err, client.ErrNotExist)
	}
	return &Content{Object: *e.object, state: state{attr: e.info.Attr}}, nil
}

func (b Bucket) openRegular(ctx context.Context, key string) (*Content, error) {
	f, err := b.openFile(ctx, b.path(key), os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	c := &Content{File: f, store: b.Store}
	if err := c.describe(ctx, key); err != nil {
		c.Close(ctx)
		return nil, err
	}
	return c, nil
}

// state is what the master says about a file at one moment.
type state struct {
	attr      client.Attr
	hasWriter bool // another client may have the file open for writing
}

// writing reports whether another client may be changing the file's bytes without its modification
// time. Each of the two conditions can also hold for a file that nobody writes.
func (s *state) writing() bool { return s.hasWriter && s.attr.BeingWritten }

// sameTimes reports whether the file was neither closed, truncated nor dated between two states.
func (s *state) sameTimes(other *state) bool {
	return s.attr.Inode == other.attr.Inode && s.attr.Mtime.Equal(other.attr.Mtime) && s.attr.Ctime.Equal(other.attr.Ctime)
}

func (c *Content) currentState(ctx context.Context) (s state, err error) {
	s.attr, s.hasWriter, err = c.store.FS.Inodes().GetAttrShared(ctx, c.File.Inode())
	return s, err
}

func (c *Content) describe(ctx context.Context, key string) error {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	// A touch between the two calls of readState leaves the record with a newer time than the
	// attributes. The next attempt then finds another record.
	for previous := int64(0); ; previous = c.stored.mtime {
		if err := c.readState(ctx); err != nil {
			return err
		}
		if r := &c.stored; r.stale || r.size != c.attr.Size || r.appliesTo(&c.attr) || r.mtime == previous {
			c.Object = r.ofFile(key, &c.attr)
			return nil
		}
	}
}

// readState reads the file's attributes, and then its record.
func (c *Content) readState(ctx context.Context) (err error) {
	if c.state, err = c.currentState(ctx); err != nil {
		return err
	}
	if !c.attr.Mode.IsRegular() {
		return errNoSuchKey()
	}
	var value []byte
	if c.attr.Xattrs > 0 {
		value, err = c.attribute(ctx, recordAttr)
	}
	c.stored = decodeRecord(value)
	return err
}

// maxSummedBytes is the size up to which a request may ask the chunkservers for a file's checksum.
const maxSummedBytes = 4 << 30

// ExpectWrites describes a file as one that is being written. Its modification time then says
// nothing about its bytes, so the ETag depends on their checksum, or else is never repeated.
func (c *Content) ExpectWrites(ctx context.Context) {
	version := -rand.Int64()
	if c.Size <= maxSummedBytes {
		ctx, cancel := frontend.WithMasterTimeout(ctx)
		defer cancel()
		if sum, err := c.File.Checksum(ctx); err == nil {
			version = ^int64(sum)
		}
	}
	c.Object = c.record.outdated(&c.attr).object(c.Key, c.Owner)
	c.ETag, c.BeingWritten = derivedETag(c.attr.Inode, version, c.Size), true
}

// Close releases the file.
func (c *Content) Close(ctx context.Context) { closeFile(ctx, c.File) }

// Parts returns the Number and the Size of the parts from which the object was made, or nil if it
// was not made by a multipart upload. With sums, it adds their checksums if those were kept.
func (c *Content) Parts(ctx context.Context, sums bool) (parts []Part, _ error) {
	if c.record.upload == "" || c.File == nil {
		return nil, nil
	}
	value, err := c.attribute(ctx, partsAttr)
	for i, size := range decodeSizes(value, c.Size) {
		parts = append(parts, Part{Number: i + 1, Size: size})
	}
	algorithm := c.Checksum.Algorithm
	if err != nil || !sums || algorithm == "" {
		return parts, err
	}
	value, err = c.attribute(ctx, partSumsAttr)
	if n := algorithm.New().Size(); len(value) == n*len(parts) {
		for i := range parts {
			parts[i].Checksum = NewChecksum(algorithm, value[i*n:][:n])
		}
	}
	return parts, err
}

// attribute returns an extended attribute of the file, or nil if it has none of that name.
func (c *Content) attribute(ctx context.Context, name string) ([]byte, error) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	value, err := c.File.Getxattr(ctx, name)
	if errors.Is(err, client.ErrNoAttr) {
		err = nil
	}
	return value, err
}

// Body returns n bytes at off of an object from OpenSource, with a checksum by the given algorithm
// unless that is empty. The body fails if the file changes meanwhile, even if it only grows,
// because the copy may be half of a move.
func (c *Content) Body(ctx context.Context, off, n int64, algorithm payload.Algorithm) Body {
	if c.File == nil {
		return NewBody(io.MultiReader(), 0, algorithm)
	}
	check := c.Check(off, n)
	check.MayGrow = false
	body := NewBody(checkedReader{ctx, io.NewSectionReader(c.File.WithContext(ctx), off, n), check}, n, algorithm)
	body.copied, body.readers = true, c.readers
	return body
}
