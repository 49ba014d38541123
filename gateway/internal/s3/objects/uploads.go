package objects

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
)

// A multipart upload is a directory in its user's uploads directory. These are its entries, in the
// order in which the master lists them. docs/design/s3-objects.md has the protocol.
const (
	sealName    = "+seal"   // exists once a completion has fixed the list of parts
	strideName  = "+stride" // its record has the distance between slots
	claimPrefix = "claim-"  // exists while a request may be writing to the data file
	dataName    = "data"    // has a slot for each part, and becomes the object
	partPrefix  = "part-"   // its record describes a part; holds the bytes unless they are in a slot
)

// endedPrefix is put before the name of an upload that has been completed, until it is removed.
const endedPrefix = "."

// Upload is a multipart upload that has begun.
type Upload struct {
	Key, ID   string
	Initiated time.Time
	// Algorithm and ChecksumType are those of the object's checksum. Both may be empty.
	Algorithm    payload.Algorithm
	ChecksumType string

	b Bucket
	uploadsDir
	// pin is nil for the user's own upload. For another's, it comes from uploadsDir.open, like b.
	pin    func(context.Context) context.Context
	meta   Metadata
	dir    *client.FileInfo // at the last refresh
	seal   string           // the ETag of the sealed list of parts, or empty
	stride int64            // zero until it is fixed
}

// Initiator returns the user who has begun the upload.
func (u *Upload) Initiator() uint32 { return u.owner }

func (u *Upload) path(name string) string { return path.Join(u.pathIn(u.b), u.ID, name) }

// newUploadID returns an id that sorts by time, and ends with the depth of the upload's home.
func newUploadID(now time.Time, depth int) string {
	return fmt.Sprintf("%016x%016x-%d", now.UnixNano(), rand.Uint64(), depth)
}

// parseUploadID returns the depth in an id.
func parseUploadID(id string) (depth int, ok bool) {
	unique, suffix, _ := strings.Cut(id, "-")
	_, notHex := hex.DecodeString(unique)
	n, notNumber := strconv.ParseUint(suffix, 10, 16)
	return int(n), len(unique) == 32 && len(suffix) <= 5 && notHex == nil && notNumber == nil
}

// CreateUpload begins a multipart upload. algorithm and checksumType must be valid together, or
// both be empty.
func (b Bucket) CreateUpload(ctx context.Context, key string, meta Metadata, algorithm payload.Algorithm, checksumType string) (*Upload, error) {
	if err := checkNewKey(key); err != nil {
		return nil, err
	}
	if isDirKey(key) {
		return nil, s3err.New(s3err.DirectoryObjectContainsData, "A key that ends with a slash is a directory, so it cannot be uploaded in parts.")
	}
	data, to, err := b.createFile(ctx, key, Conditions{}, 0)
	if err != nil {
		return nil, err
	}
	defer closeFile(ctx, data)
	// The highest directory that the user may change is the least likely to be removed meanwhile.
	// The upload keeps it from being pruned, and the user must be able to create those below again.
	highest := b.lastClosedDepth(ctx, &to) + 1
	for depth, home := range ancestorKeys(key) {
		if depth < highest {
			continue
		}
		now := b.now()
		u := &Upload{Key: key, ID: newUploadID(now, depth), Initiated: now, Algorithm: algorithm, ChecksumType: checksumType, b: b, meta: meta}
		u.uploadsDir = uploadsDir{home, b.caller().UID}
		switch err = b.retry(ctx, func() error { return u.create(ctx, data) }); {
		case err == nil:
			return u, nil
		case hasCode(err, s3err.NoSuchKey): // No directory exists from here on.
			return nil, b.missing(ctx, client.ErrPermission)
		case !errors.Is(err, client.ErrPermission):
			return nil, err
		}
	}
	return nil, err
}

func (u *Upload) create(ctx context.Context, data *client.File) error {
	b, dir := u.b, u.pathIn(u.b)
	var batch client.Batch
	switch oldest, err := b.readDir(ctx, dir, "", 16); {
	case errors.Is(err, client.ErrNotExist):
		if _, err := b.stat(ctx, b.path(u.home)); isAbsent(err) {
			return errNoSuchKey()
		}
		batch.Mkdir(dir, 0o700)
	case isAbsent(err), err == nil && oldest.Dir.Attr.UID != b.caller().UID: // Another user has taken the name.
		return client.ErrPermission
	case err != nil:
		return err
	default:
		for _, e := range oldest.Entries {
			b.removeIfEnded(ctx, dir, e)
		}
	}
	r := record{key: u.Key, mtime: u.Initiated.UnixNano(), checksum: Checksum{Algorithm: u.Algorithm}, checksumType: u.ChecksumType, Metadata: u.meta}
	batch.Mkdir(u.path(""), 0o700)
	batch.Setxattr(u.path(""), recordAttr, r.encode())
	batch.Publish(data, u.path(dataName))
	return retryable(b.commit(ctx, &batch))
}

// removeIfEnded reports whether an entry of an uploads directory has ended, and then tries to
// remove it. Only the leader removes uploads by age, because it knows whether the time is right.
func (b Bucket) removeIfEnded(ctx context.Context, dir string, e client.XattrInfo) bool {
	if !isUpload(e) || !strings.HasPrefix(e.Name(), endedPrefix) {
		return false
	}
	if !b.ReadOnly {
		_ = briefly(ctx, func(ctx context.Context) error { return b.FS.RemoveAll(ctx, dir+"/"+e.Name()) }) // The next request tries again.
	}
	return true
}

// Upload finds one of the user's uploads.
func (b Bucket) Upload(ctx context.Context, key, id string) (*Upload, error) {
	u, err := b.locate(ctx, key, id)
	if err != nil {
		return nil, err
	}
	return u, u.refresh(ctx)
}

// AnyUpload is Upload, but also finds those of other users, if the user owns the bucket or is root.
// The caller may only list the parts of the result, or abort it.
func (b Bucket) AnyUpload(ctx context.Context, key, id string) (*Upload, error) {
	u, err := b.locate(ctx, key, id)
	if err != nil {
		return nil, err
	}
	if err = u.refresh(ctx); !hasCode(err, s3err.NoSuchUpload) {
		return u, err
	}
	dirs, err := b.uploadsDirsIn(ctx, u.home)
	if err != nil {
		return nil, err
	}
	for _, u.uploadsDir = range dirs[1:] {
		if u.b, u.pin, err = u.open(ctx, b); err == nil {
			err = u.refresh(ctx)
		}
		if err == nil || !hasCode(err, s3err.NoSuchUpload) && unlessHidden(err) != nil {
			return u, err
		}
	}
	return nil, errNoSuchUpload()
}

// locate returns the place where the user would have an upload.
func (b Bucket) locate(ctx context.Context, key, id string) (*Upload, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	depth, ok := parseUploadID(id)
	homes := ancestorKeys(key)
	if !ok || depth >= len(homes) {
		return nil, b.missing(ctx, errNoSuchUpload())
	}
	return &Upload{Key: key, ID: id, b: b, uploadsDir: uploadsDir{homes[depth], b.caller().UID}}, nil
}

// within returns the context for calls on the upload's directory.
func (u *Upload) within(ctx context.Context) context.Context {
	if u.pin == nil {
		return ctx
	}
	return u.pin(ctx)
}

// refresh reads the upload's record, its seal and its stride.
func (u *Upload) refresh(ctx context.Context) error {
	page, err := u.b.readDir(u.within(ctx), u.path(""), "", 2)
	if err != nil && !isAbsent(err) && !errors.Is(err, client.ErrStaleInode) {
		return err
	}
	r := decodeRecord(page.Dir.Value)
	if err != nil || r.key != u.Key || page.Dir.Attr.UID != u.owner {
		return u.b.missing(ctx, errNoSuchUpload())
	}
	u.describe(r)
	u.dir = page.Dir.FileInfo
	for _, e := range page.Entries {
		switch e.Name() {
		case sealName:
			u.seal = decodeRecord(e.Value).etag
		case strideName:
			u.stride = decodeRecord(e.Value).size
		}
	}
	return nil
}

func (u *Upload) describe(r record) {
	u.Initiated, u.Algorithm, u.ChecksumType, u.meta = time.Unix(0, r.mtime), r.checksum.Algorithm, r.checksumType, r.Metadata
}

// explain replaces an error if its cause is that the upload has ended.
func (u *Upload) explain(ctx context.Context, err error) error {
	if isAbsent(err) || errors.Is(err, errRaced) || errors.Is(err, client.ErrStaleInode) {
		return cmp.Or(u.refresh(ctx), err)
	}
	return err
}

// addRecord adds an empty file with a record to a batch.
func (u *Upload) addRecord(batch *client.Batch, name string, r record) {
	batch.PutFile(u.path(name), nil, 0o600)
	batch.Setxattr(u.path(name), recordAttr, r.encode())
}

// Abort removes the upload and its parts.
func (u *Upload) Abort(ctx context.Context) error {
	if u.b.ReadOnly { // For another user's upload, the master does not see the key.
		return client.ErrReadOnly
	}
	ctx = u.within(ctx)
	// The rename decides a race with a completion.
	var batch client.Batch
	u.addEnd(&batch, false)
	if err := u.b.commit(ctx, &batch); err != nil {
		return u.explain(ctx, err)
	}
	u.cleanUp(ctx)
	return nil
}

func (u *Upload) endedPath() string { return u.pathIn(u.b) + "/" + endedPrefix + u.ID }

// addEnd adds the changes that end the upload to a batch. They fail if it has already ended.
// dropData frees the quota of the data file in the same commit.
func (u *Upload) addEnd(batch *client.Batch, dropData bool) {
	if dropData {
		batch.Remove(u.path(dataName))
	}
	batch.Rename(u.path(""), u.endedPath())
}

// cleanUp removes what is left of an upload that has ended. If it fails, removeIfEnded will.
func (u *Upload) cleanUp(ctx context.Context) {
	_ = briefly(context.WithoutCancel(ctx), func(ctx context.Context) error {
		dir := u.pathIn(u.b)
		if err := u.b.FS.RemoveAll(ctx, u.endedPath()); err != nil {
			return err
		}
		if page, err := u.b.readDir(ctx, dir, "", 1); err != nil || len(page.Entries) > 0 {
			return err
		}
		err := u.b.FS.Rmdir(ctx, dir)
		if u.home != "" && u.pin == nil {
			u.b.pruneImplicit(ctx, u.home)
		}
		return err
	})
}

// UploadListing is a page of uploads.
type UploadListing struct {
	Uploads  []*Upload
	Prefixes []string
	// NextKey and NextID say where the next page begins. NextKey is empty on the last page.
	NextKey, NextID string
}

// Uploads returns a page of the user's uploads, by key and then by age. The bucket's owner and root
// get those of all users. If afterID is not empty, the page begins with the later uploads of the
// key q.After.
func (b Bucket) Uploads(ctx context.Context, q Query, afterID string) (page UploadListing, err error) {
	if err := b.CheckAccess(ctx); err != nil || q.Limit == 0 {
		return page, err
	}
	if _, ok := parseUploadID(afterID); !ok && afterID != "" && q.After != "" {
		return page, s3err.New(s3err.InvalidArgument, "Invalid uploadId marker")
	}
	dirs, err := b.findUploadsDirs(ctx, q.Prefix)
	if err != nil {
		return page, err
	}
	var found []*Upload // A common prefix has no ID.
	keepFirst := func() {
		slices.SortFunc(found, func(x, y *Upload) int { return cmp.Or(cmp.Compare(x.Key, y.Key), cmp.Compare(x.ID, y.ID)) })
		found = slices.CompactFunc(found, func(x, y *Upload) bool { return x.Key == y.Key && x.ID == y.ID })
		found = found[:min(len(found), q.Limit+1)]
	}
	for _, dir := range dirs {
		err := b.eachUpload(ctx, dir, func(u *Upload) {
			if prefix := q.commonPrefix(u.Key); prefix != "" {
				u = &Upload{Key: prefix}
			}
			if strings.HasPrefix(u.Key, q.Prefix) && (u.Key > q.After || u.Key == q.After && afterID != "" && u.ID > afterID) {
				if found = append(found, u); len(found) > q.Limit+pageEntries {
					keepFirst()
				}
			}
		})
		if err != nil {
			return page, err
		}
	}
	if keepFirst(); len(found) > q.Limit {
		found = found[:q.Limit]
		page.NextKey, page.NextID = found[q.Limit-1].Key, found[q.Limit-1].ID
	}
	for _, u := range found {
		if u.ID == "" {
			page.Prefixes = append(page.Prefixes, u.Key)
		} else {
			page.Uploads = append(page.Uploads, u)
		}
	}
	return page, nil
}

// eachUpload calls each for the uploads in one directory, and removes those that have ended.
func (b Bucket) eachUpload(ctx context.Context, in uploadsDir, each func(*Upload)) error {
	user := b.caller().UID
	b, pin, err := in.open(ctx, b)
	if err != nil {
		return unlessHidden(err)
	}
	ctx, dir := pin(ctx), in.pathIn(b)
	err = b.eachEntry(ctx, dir, "", func(e client.XattrInfo) (bool, error) {
		r := decodeRecord(e.Value)
		// An upload has another depth if it was made through a bucket that links to another level.
		if depth, ok := parseUploadID(e.Name()); !b.removeIfEnded(ctx, dir, e) && ok && depth == strings.Count(in.home, "/") && r.key != "" {
			u := &Upload{Key: r.key, ID: e.Name(), b: b, uploadsDir: in}
			if in.owner != user {
				u.pin = pin
			}
			u.describe(r)
			each(u)
		}
		return true, nil
	})
	return unlessHidden(err)
}
