package objects

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
)

// Completion is a request to make an object from the parts of an upload.
type Completion struct {
	Key, UploadID string
	// Parts has the Number and the ETag of each part, and may have its Checksum. It is not empty.
	Parts      []Part
	Conditions Conditions
	// These optional fields describe the object that the client expects.
	Size         *int64
	Checksum     Checksum
	ChecksumType string
}

// Complete publishes the object of an upload, and ends the upload. If it is repeated, even
// concurrently or at another gateway, it succeeds again for as long as the object is there.
func (b Bucket) Complete(ctx context.Context, c Completion) (Object, error) {
	for i := 1; i < len(c.Parts); i++ {
		if c.Parts[i].Number <= c.Parts[i-1].Number {
			return Object{}, s3err.New(s3err.InvalidPartOrder, "The list of parts was not in ascending order. Parts must be ordered by part number.")
		}
	}
	var o Object
	u, err := b.Upload(ctx, c.Key, c.UploadID)
	if err == nil {
		o, err = u.complete(ctx, &c)
		err = u.explain(ctx, err)
	}
	// Another request may have completed the upload, and then its object fails the conditions too.
	if hasCode(err, s3err.NoSuchUpload) || hasCode(err, s3err.PreconditionFailed) {
		e, lookErr := b.lookUp(ctx, c.Key)
		if lookErr != nil && !errors.Is(lookErr, client.ErrPermission) {
			return Object{}, lookErr
		}
		if e.object != nil && e.object.record.upload == c.UploadID && e.object.ETag == multipartETag(c.Parts) {
			return *e.object, nil
		}
	}
	return o, err
}

func (u *Upload) complete(ctx context.Context, c *Completion) (o Object, err error) {
	d := &draft{key: u.Key, conditions: c.Conditions, upload: u}
	if err := u.b.retry(ctx, func() error { return u.sealParts(ctx, c, d) }); err != nil {
		return o, err
	}
	for _, p := range d.parts {
		d.limit = d.limit.and(p.readers)
	}
	claim, err := u.claimAll(ctx, d.parts)
	switch {
	case err != nil:
	case claim != nil:
		o, err = u.completeInPlace(ctx, d, claim)
	default:
		o, err = u.completeByCopy(ctx, d)
	}
	if err == nil {
		u.cleanUp(ctx)
	}
	return o, err
}

// sealParts checks the request against the stored parts, fills in the draft, and then prevents
// further changes of the parts. A request that is refused leaves the upload open.
func (u *Upload) sealParts(ctx context.Context, c *Completion, d *draft) error {
	if err := u.refresh(ctx); err != nil {
		return err
	}
	stored, _, err := u.Parts(ctx, 0, MaxParts)
	if err != nil {
		return err
	}
	if d.parts, err = u.match(c.Parts, stored); err != nil {
		return err
	}
	if d.record, err = u.objectRecord(c, d.parts); err != nil {
		return err
	}
	if _, err := u.b.examine(ctx, u.Key, c.Conditions); err != nil {
		return err
	}
	seal := sealOf(d.parts)
	if u.seal == seal {
		return nil
	} else if u.seal != "" {
		return s3err.New(s3err.InvalidPart, "An earlier request has begun to complete this upload with another list of parts.")
	}
	var batch client.Batch
	batch.If(client.Unchanged(u.path(""), u.dir))
	u.addRecord(&batch, sealName, record{etag: seal})
	return retryable(u.b.commit(ctx, &batch))
}

// sealOf identifies a list of stored parts.
func sealOf(parts []Part) string {
	sum := md5.New()
	for _, p := range parts {
		fmt.Fprintln(sum, p.Number)
	}
	return hex.EncodeToString(sum.Sum(nil))
}

// multipartETag returns the MD5 of the parts' MD5s, and their number.
func multipartETag(parts []Part) string {
	sum := md5.New()
	for _, p := range parts {
		raw, _ := hex.DecodeString(p.ETag) // A malformed ETag matches no part.
		sum.Write(raw)
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
}

// match returns the stored parts that a request lists.
func (u *Upload) match(listed, stored []Part) (parts []Part, _ error) {
	for _, want := range listed {
		i, ok := slices.BinarySearchFunc(stored, want.Number, func(p Part, number int) int { return p.Number - number })
		if !ok || stored[i].ETag != want.ETag {
			return nil, errInvalidPart()
		}
		switch has := stored[i].Checksum; {
		case want.Checksum.Algorithm == "" && u.ChecksumType == Composite:
			return nil, s3err.New(s3err.InvalidRequest, "The upload was created using a %s checksum. The complete request must include "+
				"the checksum for each part. It was missing for part %d in the request.", strings.ToLower(string(u.Algorithm)), want.Number)
		case want.Checksum.Algorithm == "" || want.Checksum == has:
		case want.Checksum.Algorithm == has.Algorithm:
			return nil, errInvalidPart()
		default:
			return nil, s3err.New(s3err.BadDigest, "The %s you specified for part %d did not match what we received.",
				strings.ToLower(string(want.Checksum.Algorithm)), want.Number)
		}
		parts = append(parts, stored[i])
	}
	if slices.ContainsFunc(parts[:len(parts)-1], func(p Part) bool { return p.Size < minPartBytes }) {
		return nil, s3err.New(s3err.EntityTooSmall, "Your proposed upload is smaller than the minimum allowed size")
	}
	return parts, nil
}

// objectRecord describes the object that the parts make, and checks what the request says of it.
func (u *Upload) objectRecord(c *Completion, parts []Part) (record, error) {
	r := record{etag: multipartETag(parts), upload: u.ID, Metadata: u.meta}
	for _, p := range parts {
		r.size += p.Size
	}
	if u.ChecksumType == Composite {
		r.checksum = compositeChecksum(u.Algorithm, parts)
	} else {
		r.checksum = fullChecksum(parts)
	}
	given, _, _ := strings.Cut(c.Checksum.Value, "-")
	computed, _, _ := strings.Cut(r.checksum.Value, "-")
	switch {
	case c.Size != nil && *c.Size != r.size:
		return r, s3err.New(s3err.InvalidRequest, "The provided 'x-amz-mp-object-size' header value %d does not match what was computed: %d", *c.Size, r.size)
	case c.ChecksumType != "" && u.ChecksumType != "" && c.ChecksumType != u.ChecksumType:
		return r, s3err.New(s3err.InvalidRequest, "The upload was created using the %s checksum mode. The complete request must use the same checksum mode.", u.ChecksumType)
	case c.Checksum.Algorithm == "", u.Algorithm == "" && c.Checksum.Algorithm != r.checksum.Algorithm: // S3 ignores it too.
	case c.Checksum.Algorithm != r.checksum.Algorithm || given != computed:
		return r, s3err.New(s3err.BadDigest, "The %s you specified did not match the calculated checksum.", c.Checksum.Algorithm)
	}
	return r, nil
}

// claimAll claims the whole data file of a sealed upload. It returns nil if a part's slot is not
// where the object needs it, or if another request may still write to the file.
func (u *Upload) claimAll(ctx context.Context, parts []Part) (*claim, error) {
	off := int64(0)
	for _, p := range parts {
		if p.inSlot && u.slot(p.Number) != off {
			return nil, nil
		}
		off += p.Size
	}
	// The seal prevents new claims of slots.
	free, err := poll(ctx, u.b.writerWait(), func() (bool, error) {
		page, err := u.b.readDir(ctx, u.path(""), claimPrefix, 1)
		return len(page.Entries) > 0 && !strings.HasPrefix(page.Entries[0].Name(), claimPrefix), err
	})
	if !free {
		return nil, err
	}
	return u.claim(ctx, "all")
}

// completeInPlace copies the spilled parts into the data file, and publishes that. It leaves the
// listed parts intact, so another completion can still copy them.
func (u *Upload) completeInPlace(ctx context.Context, d *draft, c *claim) (Object, error) {
	if err := u.fillData(ctx, d, c.data); err != nil {
		c.abandon(ctx)
		return Object{}, err
	}
	d.file, d.from = c.data, u.path(dataName)
	o, err := u.b.publish(ctx, d)
	if _, refused := errors.AsType[*s3err.Error](err); refused || errors.Is(err, client.ErrQuota) || errors.Is(err, client.ErrPermission) {
		c.abandon(ctx)
	} else {
		closeFile(ctx, c.data)
	}
	return o, err
}

func (u *Upload) fillData(ctx context.Context, d *draft, data *client.File) error {
	info, err := data.Info(ctx)
	if err == nil && info.Size() > d.record.size {
		err = data.Truncate(ctx, d.record.size)
	}
	off := int64(0)
	for parts := d.parts; err == nil && len(parts) > 0; {
		run, size := 0, int64(0)
		for ; run < len(parts) && parts[run].inSlot == parts[0].inSlot; run++ {
			size += parts[run].Size
		}
		if !parts[0].inSlot {
			err = u.copyParts(ctx, data, off, parts[:run])
		}
		parts, off = parts[run:], off+size
	}
	if err == nil {
		err = settle(ctx, data)
	}
	if err == nil {
		info, err = data.Info(ctx)
	}
	if err == nil && info.Size() != d.record.size {
		err = errDamaged()
	}
	return err
}

func errDamaged() error {
	return s3err.New(s3err.InvalidPart, "A file of the upload was changed by another kind of client. Abort the upload and begin again.")
}

// completeByCopy copies all parts into a new file, and publishes that.
func (u *Upload) completeByCopy(ctx context.Context, d *draft) (o Object, err error) {
	size := int64(0)
	if d.record.size > client.MaxSmallFile {
		size = -1
	}
	if d.file, _, err = u.b.createFile(ctx, u.Key, d.conditions, size); err != nil {
		return o, err
	}
	defer closeFile(ctx, d.file)
	if err = u.copyParts(ctx, d.file, 0, d.parts); err == nil {
		err = settle(ctx, d.file)
	}
	if err != nil {
		return o, err
	}
	return u.b.publish(ctx, d)
}

// copyParts writes consecutive parts to a file at off.
func (u *Upload) copyParts(ctx context.Context, to *client.File, off int64, parts []Part) error {
	size := int64(0)
	for _, p := range parts {
		size += p.Size
	}
	r := &partsReader{ctx: ctx, u: u, parts: parts}
	defer func() { closeFile(ctx, r.file) }()
	if _, err := to.Seek(off, io.SeekStart); err != nil {
		return err
	}
	err := u.b.receive(to, r, size)
	if err == nil && u.b.Copied != nil {
		u.b.Copied(size)
	}
	return err
}

// partsReader reads parts one after another. It has one file open at a time.
type partsReader struct {
	ctx   context.Context
	u     *Upload
	parts []Part
	done  int64 // bytes of parts[0] that have been read
	file  *client.File
}

// Read implements io.Reader.
func (r *partsReader) Read(p []byte) (n int, err error) {
	for len(r.parts) > 0 && r.done == r.parts[0].Size {
		r.parts, r.done = r.parts[1:], 0
	}
	if len(r.parts) == 0 {
		return 0, io.EOF
	}
	part := r.parts[0]
	path, off := r.u.path(partName(part.Number)), r.done
	if part.inSlot {
		path, off = r.u.path(dataName), off+r.u.slot(part.Number)
	}
	if r.file == nil || r.file.Name() != path {
		closeFile(r.ctx, r.file)
		if r.file, err = r.u.b.openFile(r.ctx, path, os.O_RDONLY); err != nil {
			return 0, err
		}
	}
	p = p[:min(int64(len(p)), part.Size-r.done)]
	n, err = r.file.WithContext(r.ctx).ReadAt(p, off)
	if r.done += int64(n); n == len(p) {
		return n, nil
	} else if err == io.EOF {
		err = errDamaged()
	}
	return n, err
}
