package objects

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"hash"
	"io"

	"dfs/gateway/frontend"
	"dfs/gateway/s3/s3err"
	"dfs/internal/dfs"
)

// Check ensures that the bytes which are read from an object belong to one version of its file,
// which other kinds of clients can change in place. docs/design/s3-objects.md has the rules.
type Check struct {
	ctx          context.Context
	c            *Content
	off, n, done int64
	crc          hash.Hash32 // of the bytes so far
	exact        bool        // the file must not grow
}

// Check returns the check for a read of n bytes at off.
func (c *Content) Check(ctx context.Context, off, n int64) *Check {
	return &Check{ctx: ctx, c: c, off: off, n: n, crc: dfs.NewCRC()}
}

func errRewritten() error {
	return s3err.New(s3err.OperationAborted, "The object's file was written while it was being read. Try again.")
}

// IsRewritten reports whether an error says that a Check has failed.
func IsRewritten(err error) bool { return hasCode(err, s3err.OperationAborted) }

// hashedBytes is the size up to which an MD5 costs less than a call to the master.
const hashedBytes = 32 << 10

// Pass takes the next bytes, which the caller must not pass on after an error.
func (k *Check) Pass(p []byte) error {
	c, first := k.c, k.done == 0
	k.done += int64(len(p))
	k.crc.Write(p)
	if len(p) == 0 || k.done < k.n && (!first || c.BeingWritten) {
		return nil
	}
	if int64(len(p)) == c.Size && len(p) <= hashedBytes {
		if sum := md5.Sum(p); hex.EncodeToString(sum[:]) == c.ETag {
			return nil
		}
	}
	ctx := k.ctx
	if first { // A transfer that has begun is worth a longer wait.
		var cancel context.CancelFunc
		ctx, cancel = frontend.WithMasterTimeout(ctx)
		defer cancel()
	}
	now, err := c.currentState(ctx)
	switch a := &now.attr; {
	case err != nil:
		return err
	case a.Size > c.Size && !k.exact && (c.BeingWritten || !first && c.Foreign()): // It may be a log.
		return k.readAgain()
	case a.Size != c.Size:
	case c.writing() && (!now.writing() || now.sameTimes(&c.state)): // No later writer is at work.
		return k.readAgain()
	case now.writing() || !a.Mtime.Equal(c.attr.Mtime):
	case a.Version == c.attr.Version || k.done < k.n:
		return nil
	case k.hasSumOfFile(): // A writer may have restored the time, but chmod and unlink look the same.
		return nil
	default:
		return k.readAgain()
	}
	return errRewritten()
}

// hasSumOfFile reports whether the chunkservers confirm that the bytes which were read are the
// whole file. That saves reading a large object twice.
func (k *Check) hasSumOfFile() bool {
	if k.n != k.c.Size {
		return false
	}
	sum, err := k.c.File.Checksum(k.ctx)
	return err == nil && sum == k.crc.Sum32()
}

// readAgain returns an error unless the file still has the bytes that were read.
func (k *Check) readAgain() error {
	again := dfs.NewCRC()
	n, err := io.CopyBuffer(again, io.NewSectionReader(k.c.File.WithContext(k.ctx), k.off, k.n), make([]byte, min(k.n, 1<<20)))
	if err == nil && (n != k.n || again.Sum32() != k.crc.Sum32()) {
		return errRewritten()
	}
	return err
}

// checkedReader reads the bytes of a Check.
type checkedReader struct {
	r     io.Reader
	check *Check
}

// Read implements io.Reader.
func (r checkedReader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	if failed := r.check.Pass(p[:n]); failed != nil {
		return 0, failed
	} else if err == io.EOF && r.check.done < r.check.n {
		return 0, errRewritten()
	}
	return n, err
}
