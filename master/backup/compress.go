package backup

import (
	"bufio"
	"io"

	"github.com/klauspost/compress/zstd"
)

// window is how far back the compressed state may refer, in bytes. It bounds the memory of the
// writer and of the reader. Similar records are neighbors in the state, so more would gain little.
const window = 1 << 20

// compressed returns a function that writes the output of state as one Zstandard frame. The encoder
// starts no goroutine and writes each block as soon as it is full, so the receiver sees steady
// progress, and a failed encoder needs no cleanup.
func compressed(state func(io.Writer) error) func(io.Writer) error {
	return func(w io.Writer) error {
		enc, err := zstd.NewWriter(w,
			zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(window), zstd.WithEncoderConcurrency(1))
		if err != nil {
			return err
		}
		if err := state(enc); err != nil {
			return err
		}
		return enc.Close()
	}
}

// decompressor reads a compressed state. Its decoder starts no goroutine, so it needs no Close.
type decompressor struct {
	stored io.Reader
	dec    *zstd.Decoder // nil before the first Read
}

func (d *decompressor) Read(p []byte) (n int, err error) {
	if d.dec == nil {
		d.dec, err = zstd.NewReader(bufio.NewReader(d.stored), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(window))
		if err != nil {
			return 0, err
		}
	}
	return d.dec.Read(p)
}
