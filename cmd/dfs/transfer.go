package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// copyBuffer is how much of a file travels in one read or write: a frame.
const copyBuffer = dfs.FrameSize

// frameBuffers has the buffers of pour, which is called for thousands of small files.
var frameBuffers = sync.Pool{New: func() any {
	b := make([]byte, copyBuffer)
	return &b
}}

// copyFrames copies r to w in whole frames until the end. That r is cut (io.ErrUnexpectedEOF) is an
// error, after what came before.
func copyFrames(ctx context.Context, w io.Writer, r io.Reader) (int64, error) {
	kept := frameBuffers.Get().(*[]byte)
	defer frameBuffers.Put(kept)
	buf := *kept
	var n int64
	for {
		if err := ctx.Err(); err != nil {
			return n, err
		}
		m := 0
		var err error
		for m < len(buf) && err == nil {
			var got int
			got, err = r.Read(buf[m:])
			m += got
		}
		if m > 0 {
			written, writeErr := w.Write(buf[:m])
			n += int64(written)
			if writeErr != nil {
				return n, writeErr
			}
		}
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

// sparseFile is an open file that knows where it has no holes: EachData as that of client.File.
type sparseFile interface {
	io.ReadSeeker
	Length(ctx context.Context) (int64, error)
	EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error
}

// skipper is a writer that can leave out bytes, which read as zero then and take no space.
type skipper interface {
	io.Writer
	Skip(n int64) error
}

// skip goes on n bytes further in w, by a hole or, where w can make none, by zeros.
func skip(ctx context.Context, w io.Writer, n int64) error {
	if n == 0 {
		return nil
	}
	if s, ok := w.(skipper); ok {
		return s.Skip(n)
	}
	_, err := copyFrames(ctx, w, io.LimitReader(zeros{}, n))
	return err
}

// zeros is an endless reader.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// errShorter says that a file ended before it was read to its end.
var errShorter = errors.New("the file became shorter")

// transfer is pour with the holes of r, which messages call shown, as holes of w.
func transfer(ctx context.Context, w io.Writer, r io.Reader, shown string) (int64, error) {
	file, ok := r.(sparseFile)
	if !ok {
		return copyFrames(ctx, w, &namedReader{r: r, shown: shown})
	}
	length, err := file.Length(ctx)
	if err != nil {
		return 0, withPath(shown, err)
	}
	at := int64(0)
	var failed error // by the copying, not by the search for data
	err = file.EachData(ctx, 0, length, func(from, to int64) error {
		if failed = skip(ctx, w, from-at); failed != nil {
			return failed
		}
		at = from
		if _, failed = file.Seek(from, io.SeekStart); failed != nil {
			return failed
		}
		var n int64
		n, failed = copyFrames(ctx, w, &namedReader{io.LimitReader(file, to-from), shown, from})
		if at += n; failed == nil && at < to {
			failed = errShorter
		}
		return failed
	})
	switch {
	case errors.Is(failed, errShorter):
		return at, nil // the caller sees it by the length
	case failed != nil:
		return at, failed
	case err != nil:
		return at, withPath(shown, err)
	}
	return length, skip(ctx, w, length-at)
}

// withReader opens a regular file and hands it to use.
func (sh *shell) withReader(ctx context.Context, o operand, use func(reader) error) error {
	if o.isDir() {
		return failure(o.shown, dfserr.ErrIsDir)
	}
	r, err := sh.fs.Open(ctx, o.path)
	if err != nil {
		return err
	}
	err = use(&exactReader{reader: r, shown: o.shown})
	if closeErr := r.Close(); err == nil {
		err = closeErr
	}
	return err
}

// exactReader reads up to the very byte that no replica has intact. The reader below gives up a
// whole read for it.
type exactReader struct {
	reader
	shown string
	at    int64 // of the next byte
	step  int   // 0: no damage was met; else it is near, and reads are at most so long
}

func (r *exactReader) Read(p []byte) (int, error) {
	if r.step == 0 {
		n, err := r.reader.Read(p)
		r.at += int64(n)
		if n > 0 || !errors.Is(err, dfserr.ErrCorrupt) {
			return n, unreadable(r.shown, r.at, err)
		}
		r.step = len(p)
	}
	for {
		n := min(len(p), r.step)
		if n > dfs.BlockSize {
			n -= int((r.at + int64(n)) % dfs.BlockSize)
		}
		got, err := r.ReadAt(p[:n], r.at)
		if got > 0 || !errors.Is(err, dfserr.ErrCorrupt) || n <= dfs.BlockSize {
			r.at += int64(got)
			if got > 0 {
				err = nil // it comes again with the next read
			}
			return got, unreadable(r.shown, r.at, err)
		}
		r.step = n / 2
	}
}

// unreadable is the error of reading a file from byte at on; one about damage says itself which
// bytes have it.
func unreadable(shown string, at int64, err error) error {
	if errors.Is(err, dfserr.ErrUnavailable) || errors.Is(err, dfserr.ErrNoReplica) {
		return &operandError{path: shown, text: fmt.Sprintf("Bytes from %d on cannot be read: %v", at, cause(err)), err: err}
	}
	if errors.Is(err, io.EOF) {
		return err
	}
	return withPath(shown, err)
}
