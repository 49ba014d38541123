package frontend

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/namespace"
)

// An upload's file has no name, so its directory may look empty to S3, which would prune it. S3
// spares a directory with an extended attribute other than its record, so an upload holds its
// directory by setting one (docs/design/s3-objects.md).

// RecordAttr is the extended attribute in which S3 describes an object or a directory.
const RecordAttr = namespace.ObjectRecord

// A hold expires, because its gateway may be killed. The difference between these times allows for
// outages and for wrong clocks.
const (
	holdLife       = 10 * time.Minute
	holdRenewEvery = time.Minute
)

// IsHold reports whether the name of an extended attribute is that of a hold.
func IsHold(name string) bool { return strings.HasPrefix(name, namespace.HoldPrefix) }

// Hold keeps S3 from pruning the directory dir at a path, at every gateway, until release is
// called. It reports no error, because the upload's own calls fail if the directory is gone or
// closed.
func (p *Principal) Hold(ctx context.Context, at string, dir *client.FileInfo) (release func()) {
	ctx = client.Below(ctx, at, dir.Dir())
	if dir.Attr.Xattrs > 1 { // Expired holds would pile up in a directory that never becomes empty.
		p.RemoveExpiredHolds(ctx, at)
	}
	name, _ := p.addHold(ctx, at)
	ctx = context.WithoutCancel(ctx)
	held, cancel := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for {
			select {
			case <-held.Done():
				p.removeHold(ctx, at, name)
				return
			case <-time.After(holdRenewEvery):
				// A renewal takes a new name, so that RemoveExpiredHolds cannot race with it.
				if next, err := p.addHold(ctx, at); err == nil {
					p.removeHold(ctx, at, name)
					name = next
				}
			}
		}
	})
	return func() {
		cancel()
		renewer.Wait()
	}
}

func (p *Principal) addHold(ctx context.Context, at string) (name string, _ error) {
	ctx, cancel := WithMasterTimeout(ctx)
	defer cancel()
	name = fmt.Sprintf("%s%d.%s", namespace.HoldPrefix, time.Now().Add(holdLife).Unix(), rand.Text())
	return name, p.FS.Setxattr(ctx, at, name, []byte("1"), client.XattrSet)
}

func (p *Principal) removeHold(ctx context.Context, at, name string) {
	ctx, cancel := WithMasterTimeout(ctx)
	defer cancel()
	_ = p.FS.Removexattr(ctx, at, name) // After a failure the hold expires.
}

// RemoveExpiredHolds tries to remove a directory's expired holds, and reports whether it found any.
func (p *Principal) RemoveExpiredHolds(ctx context.Context, at string) (some bool) {
	ctx, cancel := WithMasterTimeout(ctx)
	defer cancel()
	names, _ := p.FS.Listxattr(ctx, at)
	for _, name := range names {
		var expiresAt int64
		if _, err := fmt.Sscanf(name, namespace.HoldPrefix+"%d.", &expiresAt); err == nil && expiresAt < time.Now().Unix() {
			p.removeHold(ctx, at, name)
			some = true
		}
	}
	return some
}

// HoldIfInBucket is Hold for the front ends other than S3. It does nothing if S3 cannot prune the
// directory.
func (p *Principal) HoldIfInBucket(ctx context.Context, at string, dir *client.FileInfo) (release func()) {
	if !p.mayBePruned(ctx, at, dir) {
		return func() {}
	}
	return p.Hold(ctx, at, dir)
}

func (p *Principal) mayBePruned(ctx context.Context, at string, dir *client.FileInfo) bool {
	ctx, cancel := WithMasterTimeout(ctx)
	defer cancel()
	if dir.Attr.Xattrs > 0 {
		if _, err := p.FS.Getxattr(ctx, at, RecordAttr); !errors.Is(err, client.ErrNoAttr) {
			return true
		}
	}
	// As drops the limits of the key, which may hide a link to the root of the buckets.
	return p.Buckets != nil && p.Buckets.mayContain(ctx, p.FS.As(p.User), at, dir.Attr.Inode)
}
