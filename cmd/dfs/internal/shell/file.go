package shell

import (
	"context"
	"io"
	"time"

	"dfs/client"
)

// Reader is a file open for reading. Read uses the context of the Open call.
type Reader interface {
	io.Reader
	io.ReaderAt
	Size(ctx context.Context) (int64, error)
	Close() error
}

// FileReader is the reader of a file in the cluster.
type FileReader struct{ *client.File }

// Size returns the file's current length.
func (r FileReader) Size(ctx context.Context) (int64, error) {
	i, err := r.Info(ctx)
	if err != nil {
		return 0, err
	}
	return i.Size(), nil
}

// Writer is a file open for writing. It uses the context of the call that opened it.
type Writer struct {
	ctx  context.Context
	f    *client.File
	w    *client.BufferedWriter
	at   int64 // offset of the next byte, in a new file
	hole bool  // a hole precedes that offset
}

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (int, error) {
	n, err := w.w.Write(p)
	w.at += int64(n)
	w.hole = w.hole && n == 0
	return n, err
}

// Skip leaves a hole of n bytes.
func (w *Writer) Skip(n int64) error {
	w.at += n
	w.hole = true
	return w.w.Skip(n)
}

// end extends the file over a trailing hole.
func (w *Writer) end() error {
	if !w.hole {
		return nil
	}
	return w.f.Truncate(w.ctx, w.at)
}

// Flush returns when the replicas have the data that was written so far.
func (w *Writer) Flush() error { return w.w.Flush(w.ctx) }

// Sync puts the written data on stable storage on every replica, which Close does not do.
func (w *Writer) Sync() error {
	if err := w.end(); err != nil {
		return err
	}
	w.hole = false
	return w.f.LowLevel().SyncOwnWrites(w.ctx)
}

// Close closes the file. docs/guide/consistency.md states what its success guarantees.
func (w *Writer) Close() error {
	if err := w.end(); err != nil {
		w.Abandon()
		return err
	}
	return w.f.Close()
}

// CloseAs closes the file and renames it in the same step.
func (w *Writer) CloseAs(path string, replace bool) error {
	if err := w.end(); err != nil {
		w.Abandon()
		return err
	}
	return w.f.CloseRename(path, !replace)
}

// SetCloseTime sets the modification time that Close and CloseAs record.
func (w *Writer) SetCloseTime(mtime time.Time) error { return w.f.SetCloseTime(mtime) }

// Abandon closes without waiting for anything.
func (w *Writer) Abandon() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = w.f.WithContext(ctx).Close() // the caller discards the data
}

// NewWriter wraps the result of an open call in a buffered writer that uses ctx.
func NewWriter(ctx context.Context, f *client.File, err error) (*Writer, error) {
	if err != nil {
		return nil, err
	}
	f = f.WithContext(ctx)
	return &Writer{ctx: ctx, f: f, w: f.Buffered()}, nil
}
