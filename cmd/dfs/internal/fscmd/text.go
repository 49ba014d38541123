package fscmd

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"io"

	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
)

func runText(ctx context.Context, sh *shell.Shell, args []string) error {
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		return transfer.WithReader(ctx, sh, o, func(r shell.Reader) error {
			plain, err := decompress(bufio.NewReaderSize(r, transfer.BufferSize))
			if err != nil {
				return err
			}
			_, err = transfer.CopyFrames(ctx, sh.Out, plain)
			return err
		})
	})
}

// decompress looks at the first bytes to tell gzip and bzip2 from plain data.
func decompress(r *bufio.Reader) (io.Reader, error) {
	magic, err := r.Peek(3)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	switch {
	case bytes.HasPrefix(magic, []byte{0x1f, 0x8b}):
		return gzip.NewReader(r)
	case bytes.HasPrefix(magic, []byte("BZh")):
		return bzip2.NewReader(r), nil
	}
	return r, nil
}
