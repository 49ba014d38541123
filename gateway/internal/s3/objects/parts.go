package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/dfs"
)

// S3's limits on the parts of an upload.
const (
	MaxParts     = 10_000
	MaxPartBytes = 5 << 30
	minPartBytes = 5 << 20 // except for the last part
)

// Part describes a part of an upload.
type Part struct {
	Number   int
	Size     int64
	Modified time.Time
	ETag     string // without quotes
	Checksum Checksum

	inSlot  bool
	readers readers
}

func partOf(number int, r record) Part {
	return Part{Number: number, Size: r.size, Modified: time.Unix(0, r.mtime), ETag: r.etag, Checksum: r.checksum, inSlot: r.inSlot, readers: r.readers}
}

func partName(number int) string { return fmt.Sprintf("%s%05d", partPrefix, number) }

// slot returns the offset of a part's slot in the data file.
func (u *Upload) slot(number int) int64 { return int64(number-1) * u.stride }

// PutPart stores a part, whose number is from 1 to MaxParts, and replaces any with that number. A
// failed call leaves the earlier part intact. The body's checksum must use the upload's algorithm,
// if the upload has one.
func (u *Upload) PutPart(ctx context.Context, number int, body Body) (Part, error) {
	if body.Size > MaxPartBytes {
		return Part{}, s3err.New(s3err.EntityTooLarge, "A part can have at most 5 GiB.")
	}
	if u.seal != "" {
		return Part{}, errNoSuchUpload()
	}
	if err := u.checkQuotaAtKey(ctx, number, body.Size); err != nil {
		return Part{}, u.explain(ctx, err)
	}
	if body.copied && u.meta.Access == PrivateIfCopied {
		body.readers = onlyUser(u.owner)
	}
	var r record
	c, err := u.claimSlot(ctx, number, body.Size)
	if c != nil {
		r, err = u.putInSlot(ctx, c, number, body)
	} else if err == nil {
		r, err = u.spill(ctx, number, body)
	}
	if errors.Is(err, client.ErrConflict) { // The upload was sealed meanwhile.
		err = errNoSuchUpload()
	}
	return partOf(number, r), u.explain(ctx, err)
}

// claimSlot returns nil if the part cannot go into its slot. A slot is written only while no part
// has its number, so the bytes of an acknowledged part never change.
func (u *Upload) claimSlot(ctx context.Context, number int, size int64) (*claim, error) {
	if err := u.fixStride(ctx, number, size); err != nil || size == 0 || size > u.stride {
		return nil, err
	}
	if ok, err := u.quotaAllows(ctx, u.slot(number)+size); !ok {
		return nil, err
	}
	return u.claim(ctx, strconv.Itoa(number), client.Absent(u.path(partName(number))), client.Absent(u.path(sealName)))
}

// fixStride sets the upload's stride if it has none. Part 1 is the best guess. Another part may be
// the short last one, so it first waits for part 1.
func (u *Upload) fixStride(ctx context.Context, number int, size int64) error {
	if u.stride == 0 && number > 1 {
		if _, err := poll(ctx, u.b.writerWait()/3, func() (bool, error) {
			err := u.refresh(ctx)
			return u.stride > 0, err
		}); err != nil {
			return err
		}
	}
	if u.stride > 0 || size == 0 || number > 1 && size < minPartBytes {
		return nil
	}
	var batch client.Batch
	batch.If(client.Absent(u.path(strideName)))
	u.addRecord(&batch, strideName, record{size: size})
	switch err := u.b.commit(ctx, &batch); {
	case errors.Is(err, client.ErrConflict):
		return u.refresh(ctx)
	case err != nil:
		return err
	}
	u.stride = size
	return nil
}

// quotaAllows reports whether the data file may grow to a length. Quotas count holes, so one part
// with a high number could otherwise use up a quota.
func (u *Upload) quotaAllows(ctx context.Context, length int64) (bool, error) {
	ctx, cancel := frontend.WithMasterTimeout(ctx)
	defer cancel()
	quota, err := u.b.FS.QuotaAt(ctx, u.path(""))
	if err != nil || quota.SpaceLimit == client.NoLimit {
		return err == nil, err
	}
	data, err := u.b.stat(ctx, u.path(dataName))
	if err != nil {
		return false, err
	}
	return (length-data.Size())*int64(cmp.Or(data.Attr.Replication, dfs.DefaultReplication)) <= max(0, quota.SpaceLimit-quota.Space), nil
}

func (u *Upload) putInSlot(ctx context.Context, c *claim, number int, body Body) (record, error) {
	_, err := c.data.Seek(u.slot(number), io.SeekStart)
	if err == nil {
		err = u.b.receive(c.data, body, body.Size)
	}
	if err != nil {
		c.abandon(ctx)
		return record{}, err
	}
	ctx = context.WithoutCancel(ctx) // A claim that is left behind makes the completion copy all parts.
	if err := c.finishWrites(ctx); err != nil {
		return record{}, err
	}
	r := body.record()
	r.mtime, r.inSlot, r.readers = u.b.now().UnixNano(), true, body.readers
	var batch client.Batch
	batch.If(client.Absent(u.path(sealName)))
	batch.Rename(c.path, u.path(partName(number)))
	batch.Setxattr(u.path(partName(number)), recordAttr, r.encode())
	err = u.b.FS.Commit(ctx, &batch)
	if errors.Is(err, client.ErrConflict) { // After other errors the commit may still be applied, and needs this claim.
		c.release(ctx)
	}
	return r, err
}

// spill stores a part in a file of its own.
func (u *Upload) spill(ctx context.Context, number int, body Body) (record, error) {
	if err := u.b.checkQuota(ctx, u.path(""), body.Size, 0); err != nil {
		return record{}, err
	}
	var f *client.File
	err := briefly(ctx, func(ctx context.Context) (err error) {
		f, err = u.b.FS.CreateUnnamedFile(ctx, u.path(""), 0o600, client.CreateOptions{Large: !body.isSmall()})
		return err
	})
	defer closeFile(ctx, f)
	if err == nil {
		err = u.b.receive(f, body, body.Size)
	}
	if err != nil {
		return record{}, err
	}
	r := body.record()
	r.mtime, r.readers = u.b.now().UnixNano(), body.readers
	var batch client.Batch
	batch.If(client.Absent(u.path(sealName)))
	batch.Publish(f, u.path(partName(number)))
	batch.Setxattr(u.path(partName(number)), recordAttr, r.encode())
	return r, u.b.FS.Commit(ctx, &batch)
}

// Parts returns at most limit parts with numbers above after, and reports whether more follow.
func (u *Upload) Parts(ctx context.Context, after, limit int) (parts []Part, more bool, err error) {
	err = u.b.eachEntry(u.within(ctx), u.path(""), partName(min(after, MaxParts)), func(e client.XattrInfo) (bool, error) {
		if number, err := strconv.Atoi(strings.TrimPrefix(e.Name(), partPrefix)); err == nil {
			if more = len(parts) == limit; !more {
				parts = append(parts, partOf(number, decodeRecord(e.Value)))
			}
		}
		return !more, nil
	})
	return parts, more, u.explain(ctx, err)
}

// claim is a request's right to write to the data file. The data file is never published while
// another request has a claim, so a stalled or dead request cannot change an object.
type claim struct {
	u    *Upload
	path string
	data *client.File
}

// claim takes a claim and opens the data file. It returns nil if the claim is taken, or another
// condition does not hold.
func (u *Upload) claim(ctx context.Context, name string, conditions ...client.Condition) (c *claim, err error) {
	c = &claim{u: u, path: u.path(claimPrefix + name)}
	var batch client.Batch
	batch.If(append(conditions, client.Absent(c.path))...)
	batch.PutFile(c.path, nil, 0o600)
	if err := u.b.commit(ctx, &batch); errors.Is(err, client.ErrConflict) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if c.data, err = u.b.openFile(ctx, u.path(dataName), os.O_RDWR); err != nil {
		if !frontend.IsUnavailable(err) {
			c.release(ctx)
		}
		return nil, err
	}
	return c, nil
}

// finishWrites syncs and closes the data file. Unless it succeeds, a write may still take effect,
// and the claim must stay.
func (c *claim) finishWrites(ctx context.Context) error {
	if err := c.data.LowLevel().SyncOwnWrites(ctx); err != nil {
		closeFile(ctx, c.data)
		return err
	}
	return c.data.WithContext(ctx).Close()
}

// abandon ends a claim after a failure, if that is safe.
func (c *claim) abandon(ctx context.Context) {
	if briefly(context.WithoutCancel(ctx), c.finishWrites) == nil {
		c.release(ctx)
	}
}

// release removes the claim. If that fails, the completion copies the parts.
func (c *claim) release(ctx context.Context) {
	_ = briefly(context.WithoutCancel(ctx), func(ctx context.Context) error { return c.u.b.FS.Unlink(ctx, c.path) })
}
