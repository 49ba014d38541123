package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// BufferSize is the size of one read or write of a copy: one frame.
const BufferSize = dfs.FrameSize

// frameBuffers pools the buffers of CopyFrames, which runs for each of thousands of small files.
var frameBuffers = sync.Pool{New: func() any {
	b := make([]byte, BufferSize)
	return &b
}}

// CopyFrames copies r to w in whole frames. If r is truncated (io.ErrUnexpectedEOF), it writes the
// bytes that it has read and returns the error.
func CopyFrames(ctx context.Context, w io.Writer, r io.Reader) (int64, error) {
	kept := frameBuffers.Get().(*[]byte)
	defer frameBuffers.Put(kept)
	buf := *kept
	var n int64
	for {
		if err := ctx.Err(); err != nil {
			return n, err
		}
		m, err := fillBuffer(buf, r)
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

// fillBuffer is like io.ReadFull, but returns the error of r unchanged.
func fillBuffer(buf []byte, r io.Reader) (n int, err error) {
	for n < len(buf) && err == nil {
		var got int
		got, err = r.Read(buf[n:])
		n += got
	}
	return n, err
}

// sparseFile is an open file that can list its data extents, as client.File.EachData does.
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

// skip advances w by n bytes. It leaves a hole, or writes zeros if w cannot make holes.
func skip(ctx context.Context, w io.Writer, n int64) error {
	if n == 0 {
		return nil
	}
	if s, ok := w.(skipper); ok {
		return s.Skip(n)
	}
	_, err := CopyFrames(ctx, w, io.LimitReader(zeros{}, n))
	return err
}

// zeros is an endless reader.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// errShorter means that a file shrank while it was being read.
var errShorter = errors.New("the file was truncated during the copy")

// copyFunc is CopyFrames or a function like it.
type copyFunc func(ctx context.Context, w io.Writer, r io.Reader) (int64, error)

// transfer is like copyData, but preserves the holes of r. shown is r's name for messages.
func (copyData copyFunc) transfer(ctx context.Context, w io.Writer, r io.Reader, shown string) (int64, error) {
	file, ok := r.(sparseFile)
	if !ok {
		return copyData(ctx, w, &namedReader{r: r, shown: shown})
	}
	length, err := file.Length(ctx)
	if err != nil {
		return 0, cli.WithPath(shown, err)
	}
	at := int64(0)
	var failed error // an error of the copy, as opposed to the search for data
	err = file.EachData(ctx, 0, length, func(from, to int64) error {
		if failed = skip(ctx, w, from-at); failed != nil {
			return failed
		}
		at = from
		if _, failed = file.Seek(from, io.SeekStart); failed != nil {
			return failed
		}
		var n int64
		n, failed = copyData(ctx, w, &namedReader{io.LimitReader(file, to-from), shown, from})
		if at += n; failed == nil && at < to {
			failed = errShorter
		}
		return failed
	})
	switch {
	case errors.Is(failed, errShorter):
		return at, nil // the caller detects this from the length
	case failed != nil:
		return at, failed
	case err != nil:
		return at, cli.WithPath(shown, err)
	}
	return length, skip(ctx, w, length-at)
}

// WithReader opens a regular file, passes it to use, and closes it.
func WithReader(ctx context.Context, sh *shell.Shell, o shell.Operand, use func(shell.Reader) error) error {
	if o.IsDir() {
		return cli.Failure(o.Shown, dfserr.ErrIsDir)
	}
	r, err := sh.FS.Open(ctx, o.Path)
	if err != nil {
		return err
	}
	err = use(&exactReader{Reader: r, shown: o.Shown})
	if closeErr := r.Close(); err == nil {
		err = closeErr
	}
	return err
}

// exactReader reads right up to the first block that is corrupt on every replica. The underlying
// reader fails any read that touches such a block, so exactReader retries with shorter reads.
type exactReader struct {
	shell.Reader
	shown string
	at    int64 // offset of the next byte
	step  int   // maximum read size near corruption; 0 until a read meets some
}

func (r *exactReader) Read(p []byte) (int, error) {
	if r.step == 0 {
		n, err := r.Reader.Read(p)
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
				err = nil // the next read returns the error again
			}
			return got, unreadable(r.shown, r.at, err)
		}
		r.step = n / 2
	}
}

// unreadable wraps a read error with the file's name and, if no replica is available, the offset
// at. A corruption error already names the affected bytes.
func unreadable(shown string, at int64, err error) error {
	if errors.Is(err, dfserr.ErrUnavailable) || errors.Is(err, dfserr.ErrNoReplica) {
		return &cli.OperandError{Path: shown, Text: fmt.Sprintf("Cannot read from offset %d: %v", at, cli.Cause(err)), Err: err}
	}
	if errors.Is(err, io.EOF) {
		return err
	}
	return cli.WithPath(shown, err)
}
