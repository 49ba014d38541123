package objects

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/hex"
	"hash"
	"io"
	"time"

	"dfs/client"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
)

// Body is the content of a new object or part.
type Body struct {
	// Reader returns io.EOF only after it has verified the content.
	io.Reader
	Size int64 // in bytes; -1 if unknown, which only Put accepts
	// Sums returns the content's MD5 and its checksum, if it has one. It is valid after io.EOF.
	Sums func() (md5 []byte, checksum Checksum)

	copied  bool
	readers readers // of the source, if the body is a copy
}

// NewBody returns a Body that computes its sums itself. The algorithm may be empty.
func NewBody(r io.Reader, size int64, algorithm payload.Algorithm) Body {
	sum := md5.New()
	var extra hash.Hash
	if r = io.TeeReader(r, sum); algorithm != "" {
		extra = algorithm.New()
		r = io.TeeReader(r, extra)
	}
	return Body{Reader: r, Size: size, Sums: func() (_ []byte, c Checksum) {
		if extra != nil {
			c = NewChecksum(algorithm, extra.Sum(nil))
		}
		return sum.Sum(nil), c
	}}
}

// record describes a body that has been read.
func (b Body) record() record {
	sum, checksum := b.Sums()
	return record{size: b.Size, etag: hex.EncodeToString(sum), checksum: checksum}
}

// isSmall reports whether the body fits into a commit.
func (b Body) isSmall() bool { return 0 <= b.Size && b.Size <= client.MaxSmallFile }

// sizeIfSmall finds out whether a body of unknown size is small, and then sets its size.
func (b *Body) sizeIfSmall() error {
	var head bytes.Buffer
	n, err := io.CopyN(&head, b.Reader, client.MaxSmallFile+1)
	if b.Reader = io.MultiReader(&head, b.Reader); err == io.EOF {
		b.Size, err = n, nil
	}
	return err
}

// readSmall reads and verifies a small body.
func (b Body) readSmall() ([]byte, error) { return io.ReadAll(&exactReader{r: b, left: b.Size}) }

// receive writes exactly size bytes of r at the position of a file. If r has more, none of those
// reach the file.
func (s *Store) receive(f *client.File, r io.Reader, size int64) error {
	exact := &exactReader{r: r, left: size}
	_, err := s.Receive(f, exact, size)
	if exact.err != nil && exact.err != io.EOF {
		return exact.err
	}
	return err
}

// settle makes a written file durable, and records its length. It has no short timeout, because a
// finished transfer is worth a longer wait.
func settle(ctx context.Context, f *client.File) error {
	if err := f.Sync(ctx); err != nil {
		return err
	}
	return f.LowLevel().Record(ctx, func() time.Time { return time.Time{} })
}

// exactReader reads r to its end, and fails unless that is after exactly left bytes.
type exactReader struct {
	r    io.Reader
	left int64
	err  error // the final result
}

// Read implements io.Reader.
func (e *exactReader) Read(p []byte) (n int, _ error) {
	if e.err != nil || len(p) == 0 {
		return 0, e.err
	}
	n, e.err = e.r.Read(p[:min(int64(len(p)), max(e.left, 1))])
	switch {
	case int64(n) > e.left:
		n, e.err = 0, s3err.New(s3err.IncompleteBody, "The body is longer than its declared length.")
	case e.err == io.EOF && int64(n) < e.left:
		e.err = s3err.New(s3err.IncompleteBody, "The body is shorter than its declared length.")
	}
	e.left -= int64(n)
	return n, e.err
}
