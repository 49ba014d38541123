package frontend

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"hash"
	"io"

	"dfs/client"
	"dfs/internal/dfs"
)

// Check ensures that the bytes of a download belong to one version of its file, which other clients
// can change in place. docs/design/s3-objects.md has the rules.
type Check struct {
	FS      *client.Client
	File    *client.File
	Off, N  int64        // the bytes to be read
	Attr    *client.Attr // from before the first read
	Writing bool         // a client was writing the file then
	MD5     string       // of the whole file in hexadecimal, if it is known
	// Unwritten, if not nil, reports whether a file with new attributes still has its content.
	// After an error, the modification time decides.
	Unwritten func(context.Context, *client.Attr) (bool, error)
	// Early adds a check after the first piece, when the caller can still start over.
	Early bool
	// MayGrow accepts appends, except at the early check.
	MayGrow bool

	done int64
	crc  hash.Hash32 // of the bytes so far
}

// hashedBytes is the size up to which an MD5 costs less than a call to the master.
const hashedBytes = 32 << 10

// Complete reports whether Pass has had all bytes.
func (k *Check) Complete() bool { return k.done >= k.N }

// Pass takes the next bytes, which the caller must not pass on after an error. It returns
// ErrRewritten if the file has changed.
func (k *Check) Pass(ctx context.Context, p []byte) error {
	was, first := k.Attr, k.done == 0
	if first {
		k.crc = dfs.NewCRC()
	}
	k.done += int64(len(p))
	k.crc.Write(p)
	early := first && k.Early
	if len(p) == 0 || !k.Complete() && !early || client.InSnapshot(was.Inode) {
		return nil
	}
	if k.MD5 != "" && int64(len(p)) == was.Size && len(p) <= hashedBytes {
		if sum := md5.Sum(p); hex.EncodeToString(sum[:]) == k.MD5 {
			return nil
		}
	}
	asking := ctx
	if first { // A transfer that has begun is worth a longer wait.
		var cancel context.CancelFunc
		asking, cancel = WithMasterTimeout(ctx)
		defer cancel()
	}
	switch a, hasWriter, err := k.FS.Inodes().GetAttrShared(asking, k.File.Inode()); {
	case err != nil:
		return err
	case a.Size > was.Size && k.MayGrow && !early: // It may be a log.
		return k.readAgain(ctx)
	case a.Size != was.Size:
	case k.Writing: // Its time proves nothing, because even a listing can change it.
		return k.readAgain(ctx)
	case hasWriter && a.BeingWritten:
	case !k.fitsDescription(asking, &a):
	case a.Version == was.Version || !k.Complete():
		return nil
	case k.hasSumOfFile(ctx): // A writer may have restored the time, but chmod, touch and unlink look the same.
		return nil
	default:
		return k.readAgain(ctx)
	}
	return ErrRewritten
}

// fitsDescription reports whether the bytes of a file that now has the attributes a can still fit
// its ETag, and its other ranges.
func (k *Check) fitsDescription(ctx context.Context, a *client.Attr) bool {
	if k.Unwritten != nil && a.Version != k.Attr.Version {
		if unwritten, err := k.Unwritten(ctx, a); err == nil {
			return unwritten
		}
	}
	return a.Mtime.Equal(k.Attr.Mtime) || k.MD5 == "" && k.N == k.Attr.Size
}

// hasSumOfFile reports whether the chunkservers confirm that the bytes which were read are the
// whole file. That saves reading a large file twice.
func (k *Check) hasSumOfFile(ctx context.Context) bool {
	if k.N != k.Attr.Size {
		return false
	}
	sum, err := k.File.Checksum(ctx)
	return err == nil && sum == k.crc.Sum32()
}

// readAgain returns an error unless the file still has the bytes that were read.
func (k *Check) readAgain(ctx context.Context) error {
	again := dfs.NewCRC()
	n, err := io.CopyBuffer(again, io.NewSectionReader(k.File.WithContext(ctx), k.Off, k.done), make([]byte, min(k.done, 1<<20)))
	if err == nil && (n != k.done || again.Sum32() != k.crc.Sum32()) {
		return ErrRewritten
	}
	return err
}
