package fscmd

import (
	"context"
	"fmt"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

func runChecksum(ctx context.Context, sh *shell.Shell, args []string) error {
	return sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		if o.IsDir() {
			return cli.Failure(o.Shown, dfserr.ErrIsDir)
		}
		crc, err := sh.FS.Checksum(ctx, o.Path)
		if err != nil {
			return err
		}
		const algorithm = "COMPOSITE-CRC32C"
		sum := fmt.Sprintf("%08x", crc)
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
