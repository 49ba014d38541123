package frontend

import (
	"context"
	"crypto/rand"
	"path"
	"strings"

	"dfs/client"
)

// An upload's file has no name, so its directory may look empty to S3, which would prune it. S3
// spares a directory with an extended attribute other than its record, so an upload holds its
// directory by setting one (docs/design/s3-objects.md).
const (
	// RecordAttr is the extended attribute in which S3 describes an object or a directory.
	RecordAttr = "user.s3"
	holdPrefix = RecordAttr + ".hold."
)

// Hold keeps S3 from pruning the directory dir at a path, at every gateway, until release is called.
// It reports no error, because the upload's own calls fail if the directory is gone or closed.
func (p *Principal) Hold(ctx context.Context, at string, dir *client.FileInfo) (release func()) {
	name, pinned := holdPrefix+rand.Text(), client.Below(ctx, at, dir.Dir())
	ctx, cancel := WithMasterTimeout(pinned)
	defer cancel()
	_ = p.FS.Setxattr(ctx, at, name, []byte("1"), client.XattrSet)
	return func() {
		ctx, cancel := WithMasterTimeout(context.WithoutCancel(pinned))
		defer cancel()
		_ = p.FS.Removexattr(ctx, at, name) // After a failure the directory merely stays.
	}
}

// HoldIfInBucket is Hold for the front ends other than S3. It does nothing unless the directory is
// inside a bucket by its path, or has a record.
func (p *Principal) HoldIfInBucket(ctx context.Context, at string, dir *client.FileInfo) (release func()) {
	inBucket := p.S3Root != "" && strings.HasPrefix(path.Dir(at), strings.TrimSuffix(path.Clean(p.S3Root), "/")+"/")
	if !inBucket && dir.Attr.Xattrs > 0 {
		quick, cancel := WithMasterTimeout(ctx)
		defer cancel()
		_, err := p.FS.Getxattr(quick, at, RecordAttr)
		inBucket = err == nil
	}
	if !inBucket {
		return func() {}
	}
	return p.Hold(ctx, at, dir)
}
