package objects

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
)

// Put stores an object, and replaces any that has the key. The object appears only when the body is
// verified and durable.
func (b Bucket) Put(ctx context.Context, key string, body Body, meta Metadata, c Conditions) (Object, error) {
	if err := checkNewKey(key); err != nil {
		return Object{}, err
	}
	if body.Size < 0 {
		if err := body.sizeIfSmall(); err != nil {
			return Object{}, err
		}
	}
	if isDirKey(key) && body.Size != 0 {
		return Object{}, s3err.New(s3err.DirectoryObjectContainsData, "A key that ends with a slash is a directory, so its object must be empty.")
	}
	d := &draft{key: key, conditions: c, limit: body.readers}
	defer func() { closeFile(ctx, d.file) }()
	var to destination
	var err error
	if body.isSmall() {
		d.data, err = body.readSmall()
	} else if d.file, to, err = b.createFile(ctx, key, c, body.Size); err == nil {
		if !b.survivesPruning(ctx, &to) {
			defer b.Hold(ctx, b.path(to.dirKey), to.dir)()
		}
		if body.Size < 0 {
			body.Size, err = b.Receive(d.file, body, -1)
		} else {
			err = b.receive(d.file, body, body.Size)
		}
		if err == nil {
			err = settle(ctx, d.file)
		}
	}
	if err != nil {
		return Object{}, err
	}
	d.record = body.record()
	d.record.Metadata = meta
	o, err := b.publish(ctx, d)
	if err == nil && isDirKey(key) && meta.Access != "" { // The directory may have existed.
		err = b.SetAccess(ctx, key, meta.Access)
	}
	return o, err
}

// destination is the state of the namespace around a key that is about to be written.
type destination struct {
	entry
	dir     *client.FileInfo // the nearest directory above the key that exists
	dirKey  string
	missing []string // the keys of the directories between dir and the key, from the top
}

// examine returns the destination of a key, or the reason why a write would fail.
func (b Bucket) examine(ctx context.Context, key string, c Conditions) (d destination, err error) {
	if d.entry, err = b.lookUp(ctx, key); err != nil {
		return d, err
	}
	for d.dirKey = parentKey(key); ; d.dirKey = parentKey(d.dirKey) {
		d.dir, err = b.stat(ctx, b.path(d.dirKey))
		if err == nil && d.dir.IsDir() {
			break
		}
		switch {
		case err != nil && !isAbsent(err):
			return d, err
		case d.dirKey == "":
			return d, errNoSuchBucket()
		case err == nil:
			return d, errParentIsFile(key)
		}
		d.missing = append(d.missing, d.dirKey)
	}
	slices.Reverse(d.missing)
	if err := c.check(d.object); err != nil {
		return d, err
	}
	return d, b.checkReplace(ctx, key, &d)
}

// checkReplace returns an error if something at the destination is in the way.
func (b Bucket) checkReplace(ctx context.Context, key string, d *destination) error {
	switch {
	case len(d.missing) > 0:
		if link, err := b.lstat(ctx, b.path(d.missing[0])); err == nil && link.Type() == fs.ModeSymlink {
			return errParentIsFile(key) // It is dangling.
		} else if err != nil && !isAbsent(err) {
			return err
		} else if d.info != nil {
			return errRaced
		}
	case d.info == nil:
	case isDirKey(key):
		if !d.info.IsDir() {
			return errParentIsFile(key)
		}
	case d.info.IsDir():
		if b.pruneImplicit(ctx, key+"/") {
			return errRaced
		}
		return errIsDirectory(key)
	case d.object != nil:
		return d.info.Attr.CheckAccess(b.caller(), write) // The master would ask only for access to the directory.
	case d.info.Type() != fs.ModeSymlink:
		return s3err.New(s3err.OperationAborted, "The key %q is a fifo, a socket or a device.", key)
	}
	return nil
}

// createFile creates an unnamed file with the group and the ACL that it would get at a key. size is
// 0 if the file may be inline, and -1 if it is large. Any other size must fit into the quotas.
func (b Bucket) createFile(ctx context.Context, key string, c Conditions, size int64) (f *client.File, to destination, err error) {
	err = b.retry(ctx, func() (err error) {
		to, err = b.examine(ctx, key, c)
		if err == nil && size > 0 {
			err = b.checkQuota(ctx, b.path(to.dirKey), size, to.newNames())
		}
		if err != nil {
			return err
		}
		return retryable(briefly(ctx, func(ctx context.Context) (err error) {
			f, err = b.FS.CreateUnnamedFile(ctx, b.path(to.dirKey), to.fileMode(), client.CreateOptions{Large: size != 0})
			return err
		}))
	})
	return f, to, err
}

func (d *destination) newNames() int {
	if d.info != nil {
		return 0
	}
	return len(d.missing) + 1
}

func (d *destination) fileMode() fs.FileMode { return frontend.DefaultModes(0o666).In(d.dir) }

func (d *destination) dirMode() fs.FileMode { return frontend.DefaultModes(0o777).In(d.dir) }

// replacesPermissions reports whether a new file might not get the owner, the group, the mode and
// the ACL of the file that it replaces.
func (d *destination) replacesPermissions(who client.Caller) bool {
	if d.object == nil || d.info.IsDir() {
		return false
	}
	old := &d.info.Attr
	return old.UID != who.UID || old.Mode != d.fileMode() || old.GID != newGroup(d.dir, who) || old.ACL != "" || d.dir.Attr.DefaultACL != ""
}

// draft is an object that is ready to be published.
type draft struct {
	key        string
	conditions Conditions
	record     record
	limit      readers // all who may read it, unless access is PublicRead
	access     Access

	data []byte       // the content, if file is nil
	file *client.File // durable; the caller closes it
	from string       // the path of file, if it has a name

	upload *Upload // the upload that the commit ends, or nil
	parts  []Part
}

// publish gives a draft its key. It finds the directory by its path in every attempt, because a
// concurrent DELETE may remove an implicit directory.
func (b Bucket) publish(ctx context.Context, d *draft) (Object, error) {
	if d.access = d.record.Access; d.access == Private {
		d.limit = onlyUser(b.caller().UID)
	}
	d.record.Access = ""
	err := b.retry(ctx, func() error {
		err := b.tryPublish(ctx, d)
		if errors.Is(err, errRaced) && d.upload != nil {
			return d.upload.explain(ctx, err)
		}
		return err
	})
	if errors.Is(err, client.ErrUnknownSession) || errors.Is(err, client.ErrNoSpace) || errors.Is(err, client.ErrReadOnly) {
		// The commit may have been applied. A client that repeated a conditional write would then
		// be told that another writer had won.
		if e, _ := b.lookUp(ctx, d.key); e.object != nil && e.object.record.mtime == d.record.mtime && e.object.ETag == d.record.etag {
			err = nil
		}
	}
	return d.record.object(d.key, b.caller().UID), tooLarge(err)
}

func (b Bucket) tryPublish(ctx context.Context, d *draft) error {
	to, err := b.examine(ctx, d.key, d.conditions)
	if err == nil && !isDirKey(d.key) {
		err = b.setPermissions(ctx, d, &to)
	}
	if err != nil {
		return err
	}
	var batch client.Batch
	if err := b.addDirs(ctx, &batch, &to); err != nil {
		return err
	}
	if d.conditions.any() {
		if err := to.addUnchanged(&batch); err != nil {
			return err
		}
	}
	now := b.now()
	d.record.mtime = now.UnixNano()
	switch {
	case isDirKey(d.key):
		if d.record.origin = to.origin; to.info == nil {
			d.record.origin = originOf(d.key, to.dirKey, to.dir)
		}
		if to.info == nil && d.access == Private {
			batch.Mkdir(to.path, 0o700)
		} else if to.info == nil {
			batch.Mkdir(to.path, to.dirMode())
		}
	case d.file == nil:
		batch.PutFile(to.path, d.data, to.fileMode())
	case d.from == "":
		batch.Publish(d.file, to.path)
	default:
		batch.Rename(d.from, to.path)
	}
	if !isDirKey(d.key) {
		batch.Chtimes(to.path, now, now)
	}
	batch.Setxattr(to.path, recordAttr, d.record.encode())
	if d.upload != nil {
		batch.Setxattr(to.path, partsAttr, encodeSizes(d.parts))
		if sums := encodeSums(d.parts); sums != nil {
			batch.Setxattr(to.path, partSumsAttr, sums)
		}
		d.upload.addEnd(&batch, d.from == "")
	}
	if d.record.size <= client.MaxSmallFile {
		return retryable(b.commit(ctx, &batch))
	}
	return retryable(b.FS.Commit(ctx, &batch)) // A finished transfer is worth a longer wait.
}

// setPermissions gives a draft the permissions of the file that it replaces, and then applies its
// limit.
func (b Bucket) setPermissions(ctx context.Context, d *draft, to *destination) (err error) {
	replaces := to.replacesPermissions(b.caller())
	adjusts := d.limit != "" || d.access == PublicRead && (replaces || d.file != nil || to.dir.Attr.DefaultACL != "")
	if !replaces && !adjusts {
		return nil
	}
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	if d.file == nil {
		if d.file, err = b.FS.CreateUnnamedFile(ctx, b.path(to.dirKey), to.fileMode(), client.CreateOptions{}); err != nil {
			return retryable(err)
		}
		if _, err = d.file.WithContext(ctx).Write(d.data); err != nil {
			return err
		}
	}
	if replaces {
		err = frontend.CopyPermissions(ctx, d.file, to.info)
	}
	if err == nil && adjusts {
		err = d.applyAccess(ctx)
	}
	return err
}

// dirsPerCommit keeps a commit that creates directories within client.MaxBatch.
const dirsPerCommit = 100

// addDirs adds the missing directories to an empty batch. If there are too many, it commits the
// upper ones itself.
func (b Bucket) addDirs(ctx context.Context, batch *client.Batch, to *destination) error {
	for i, key := range to.missing {
		if i > 0 && i%dirsPerCommit == 0 {
			if err := b.commit(ctx, batch); err != nil {
				return retryable(err)
			}
			*batch = client.Batch{}
		}
		implicit := record{implicit: true, origin: originOf(key, to.dirKey, to.dir)}
		batch.Mkdir(b.path(key), to.dirMode())
		batch.Setxattr(b.path(key), recordAttr, implicit.encode())
	}
	return nil
}

// Update changes the metadata of an object, and neither its content nor its modification time.
// change gets the present object. It may be called several times.
func (b Bucket) Update(ctx context.Context, key string, c Conditions, change func(*Object) (Metadata, error)) (Object, error) {
	return b.update(ctx, key, c, false, change)
}

// Renew is Update, but also sets the modification time. Only the owner and root may call it.
func (b Bucket) Renew(ctx context.Context, key string, c Conditions, change func(*Object) (Metadata, error)) (Object, error) {
	return b.update(ctx, key, c, true, change)
}

func (b Bucket) update(ctx context.Context, key string, c Conditions, renew bool, change func(*Object) (Metadata, error)) (o Object, err error) {
	if err := CheckKey(key); err != nil {
		return o, err
	}
	err = b.retry(ctx, func() error {
		e, err := b.lookUp(ctx, key)
		if err != nil {
			return err
		} else if e.object == nil {
			return b.missing(ctx, errNoSuchKey())
		} else if err := c.check(e.object); err != nil {
			return err
		}
		o = *e.object
		if o.Metadata, err = change(e.object); err != nil {
			return err
		}
		o.record.Metadata, o.record.Access = o.Metadata, ""
		var batch client.Batch
		if err := e.addUnchanged(&batch); err != nil {
			return err
		}
		if renew {
			o.Modified = b.now()
			o.record.mtime = o.Modified.UnixNano()
		}
		if renew && !isDirKey(key) {
			batch.Chtimes(e.path, o.Modified, o.Modified)
			o.ETag = cmp.Or(o.record.etag, derivedETag(e.info.Attr.Inode, o.record.mtime, o.Size))
		}
		batch.Setxattr(e.path, recordAttr, o.record.encode())
		return retryable(b.commit(ctx, &batch))
	})
	return o, err
}
