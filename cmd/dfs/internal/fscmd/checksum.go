package fscmd

import (
	"context"
	"fmt"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/transfer"
	"dfs/internal/dfserr"
	"dfs/internal/hadoop"
)

func runChecksum(ctx context.Context, sh *shell.Shell, args []string) error {
	sumOf := compositeCRC
	if md5, err := sh.Properties.WantsMD5(); err != nil {
		return err
	} else if md5 {
		sumOf = md5OfCRCs
	}
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		if o.IsDir() {
			return cli.Failure(o.Shown, dfserr.ErrIsDir)
		}
		algorithm, sum, err := sumOf(ctx, sh, o)
		if err != nil {
			return err
		}
		if sh.JSON {
			sh.PrintJSON(map[string]any{"path": o.Shown, "algorithm": algorithm, "checksum": sum, "chunk_size": o.Info.ChunkSize})
			return nil
		}
		sh.Printf("%s\t%s\t%s", o.Shown, algorithm, sum)
		if sh.Opts.On("v") {
			sh.Printf("\tBlockSize=%d", o.Info.ChunkSize)
		}
		fmt.Fprintln(sh.Out)
		return nil
	})
}

func compositeCRC(ctx context.Context, sh *shell.Shell, o shell.Operand) (algorithm, sum string, err error) {
	crc, err := sh.FS.Checksum(ctx, o.Path)
	return "COMPOSITE-CRC32C", fmt.Sprintf("%08x", crc), err
}

func md5OfCRCs(ctx context.Context, sh *shell.Shell, o shell.Operand) (algorithm, sum string, err error) {
	if !o.Info.Mode.IsRegular() {
		return "", "", cli.Failuref(o.Shown, "Is not a regular file")
	}
	digest := hadoop.NewMD5OfCRCs(o.Info.ChunkSize)
	err = transfer.WithReader(ctx, sh, o, func(r shell.Reader) error {
		_, err := transfer.CopyFrames(ctx, digestWriter{digest}, r) // a frame is a multiple of hadoop.BytesPerCRC
		return err
	})
	algorithm, bytes := digest.Sum()
	return algorithm, fmt.Sprintf("%x", bytes), err
}

type digestWriter struct{ *hadoop.MD5OfCRCs }

func (w digestWriter) Write(p []byte) (int, error) { return len(p), w.Add(p) }
