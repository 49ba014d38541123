package client

import (
	"cmp"
	"context"
	"io"
	"maps"
	"os"
	"slices"
	"sync/atomic"

	"dfs/client/internal/files"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// BufferedWriter writes a stream to a File without waiting for acknowledgements. It fills frames of
// 1 MiB, and keeps up to 8 MiB per chunk in flight, or 64 MiB in total on a fast link with long
// round trips. Data passed to Write or ReadFrom is not guaranteed to be written until Flush, or the
// File's Sync, Unlock or Close, succeeds. It is safe for concurrent use, but the order of
// concurrent Writes is undefined.
//
// On a File opened with O_APPEND, each frame is appended and acknowledged before the next one is
// sent.
type BufferedWriter struct {
	f       *File
	reading atomic.Int32 // ReadFrom calls in progress

	mu     longLock
	off    int64         // guarded by mu: in the file, of the first byte in buf
	buf    *[]byte       // guarded by mu: the frame being filled, or nil
	n      int           // guarded by mu: bytes in buf
	stream *files.Stream // guarded by mu
	err    error         // guarded by mu: sticky
	ended  bool          // guarded by mu: the File has detached it
}

// longLock is a mutex that is held across RPCs. Unlike sync.Mutex, it lets virtual time advance
// while a goroutine waits for it.
type longLock chan struct{}

func (l longLock) Lock()   { l <- struct{}{} }
func (l longLock) Unlock() { <-l }

// Buffered returns a writer that starts at the File's position, and does not move that position.
// The result of writing the same range by other means before Flush is undefined.
func (f *File) Buffered() *BufferedWriter {
	f.posMu.Lock()
	defer f.posMu.Unlock()
	return f.bufferedAt(f.pos)
}

func (f *File) bufferedAt(off int64) *BufferedWriter {
	w := &BufferedWriter{f: f, mu: make(longLock, 1), off: off, stream: f.open.Stream()}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.buffers == nil {
		f.buffers = map[*BufferedWriter]struct{}{}
	}
	f.buffers[w] = struct{}{}
	return w
}

// detach removes the writer from its File, and abandons its frames in flight.
func (w *BufferedWriter) detach() {
	w.mu.Lock()
	w.ended = true
	if w.stream.Abandon() || w.n > 0 {
		w.err = dfserr.Errorf(dfserr.ErrClosed, "the file was closed before all data was acknowledged")
	}
	w.mu.Unlock()
	w.f.mu.Lock()
	defer w.f.mu.Unlock()
	if _, ok := w.f.buffers[w]; ok {
		delete(w.f.buffers, w)
		w.stream.End()
	}
}

func (f *file) bufferedWriters() []*BufferedWriter {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Collect(maps.Keys(f.buffers))
}

// flushBuffers flushes all BufferedWriters of the File.
func (f *file) flushBuffers(ctx context.Context) (first error) {
	for _, w := range f.bufferedWriters() {
		first = cmp.Or(first, w.flush(ctx))
	}
	return first
}

// flushUnderLocks is flushBuffers before an owner's locks change. With final, the locks change even
// if the flush fails, so unwritten data is abandoned. It skips writers that are in ReadFrom: they
// are not ordered with the lock change, and their input may depend on what follows it.
func (f *file) flushUnderLocks(ctx context.Context, kind LockKind, owner uint64, final bool) (first error) {
	if f.open.Locks.Idle(kind == ByteRange, owner) {
		return nil
	}
	for _, w := range f.bufferedWriters() {
		if w.reading.Load() > 0 {
			continue
		}
		w.mu.Lock()
		err := w.flushLocked(ctx)
		if err != nil && final {
			err = w.failLocked(err)
		}
		w.mu.Unlock()
		first = cmp.Or(first, err)
	}
	return first
}

// Write buffers p. An error may be that of an earlier frame.
func (w *BufferedWriter) Write(p []byte) (int, error) {
	if err := w.f.useFor("write", true); err != nil {
		return 0, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for n < len(p) {
		free, err := w.freeLocked()
		if err != nil {
			return n, pathErr("write", w.f.name, err)
		}
		c := copy(free, p[n:])
		n += c
		w.n += c
	}
	return n, nil
}

// ReadFrom copies r until EOF. An error may be r's own, or that of an earlier frame.
func (w *BufferedWriter) ReadFrom(r io.Reader) (int64, error) {
	if err := w.f.useFor("write", true); err != nil {
		return 0, err
	}
	w.reading.Add(1)
	defer w.reading.Add(-1)
	w.mu.Lock()
	defer w.mu.Unlock()
	total := int64(0)
	for {
		free, err := w.freeLocked()
		if err != nil {
			return total, pathErr("write", w.f.name, err)
		}
		n, err := r.Read(free)
		w.n += n
		total += int64(n)
		if err == io.EOF {
			return total, nil
		}
		if err != nil {
			return total, err
		}
	}
}

// Skip advances the write offset by n bytes, which leaves a hole in a new file. The file grows only
// when data is written after the gap; use Truncate for a hole at the end. Skip fails on a File
// opened with O_APPEND.
func (w *BufferedWriter) Skip(n int64) error {
	if err := w.f.useFor("write", true); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	err := w.err
	switch {
	case err != nil:
	case w.appends():
		err = dfserr.Errorf(dfserr.ErrInvalid, "Skip on a file opened with O_APPEND")
	default:
		err = checkSpan(w.off+int64(w.n), n)
	}
	if err == nil && w.n > 0 {
		err = w.pushLocked(w.f.ctx)
	}
	if err == nil {
		w.off += n
	}
	return pathErr("write", w.f.name, err)
}

// limit returns the capacity of the frame at off, which ends at the next multiple of FrameSize.
func (w *BufferedWriter) limit() int {
	if w.appends() {
		return dfs.FrameSize
	}
	return int(min(dfs.FrameSize-w.off%dfs.FrameSize, dfs.MaxFileLength-w.off))
}

func (w *BufferedWriter) appends() bool { return w.f.flag&os.O_APPEND != 0 }

// freeLocked returns the free part of the current frame. It first sends the frame if it is full.
func (w *BufferedWriter) freeLocked() ([]byte, error) {
	if w.err != nil {
		return nil, w.err
	}
	if w.ended {
		return nil, dfserr.ErrClosed
	}
	if w.buf != nil && w.n == w.limit() {
		if err := w.pushLocked(w.f.ctx); err != nil {
			return nil, err
		}
	}
	if w.buf == nil {
		if w.limit() == 0 {
			return nil, dfserr.Errorf(dfserr.ErrFileTooLarge, "write beyond the maximum file size of %d bytes", dfs.MaxFileLength)
		}
		w.buf, w.n = w.f.c.dataPool.Buffers().Frame(), 0
	}
	return (*w.buf)[w.n:w.limit()], nil
}

// pushLocked sends the frame being filled.
func (w *BufferedWriter) pushLocked(ctx context.Context) (err error) {
	buf, n := w.buf, w.n
	w.buf, w.n = nil, 0
	switch {
	case buf == nil || n == 0:
	case w.appends():
		_, _, err = w.f.open.Append(ctx, (*buf)[:n])
		w.f.c.dataPool.Buffers().Put(buf)
	default:
		*buf = (*buf)[:n]
		err = w.stream.Send(ctx, buf, w.off)
		w.off += int64(n)
	}
	if err != nil {
		return w.failLocked(err)
	}
	return w.reapLocked(ctx, false)
}

// reapLocked collects acknowledged frames. With all, it waits for every frame.
func (w *BufferedWriter) reapLocked(ctx context.Context, all bool) error {
	lost, err := w.stream.Reap(ctx, all)
	if lost {
		return w.failLocked(err)
	}
	return err
}

// failLocked makes an error sticky, even the end of a context: buffered data is lost, and later
// data could not be written at the right offset.
func (w *BufferedWriter) failLocked(err error) error {
	w.err = err
	w.stream.Abandon()
	return w.f.open.Failed(context.Background(), err)
}

// Flush returns when every replica has all the data buffered so far.
func (w *BufferedWriter) Flush(ctx context.Context) error {
	return pathErr("write", w.f.name, w.flush(ctx))
}

func (w *BufferedWriter) flush(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.flushLocked(ctx)
}

func (w *BufferedWriter) flushLocked(ctx context.Context) error {
	if w.err != nil {
		return w.err
	}
	if err := w.pushLocked(ctx); err != nil {
		return err
	}
	return w.reapLocked(ctx, true)
}

// Close flushes and closes the File.
func (w *BufferedWriter) Close() error { return w.f.Close() }

// Sync is Flush and the File's Sync.
func (w *BufferedWriter) Sync(ctx context.Context) error { return w.f.Sync(ctx) }
