package main

import (
	"context"
	"fmt"

	"dfs/internal/dfserr"
)

func runChecksum(ctx context.Context, sh *shell, args []string) error {
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		if o.isDir() {
			return failure(o.shown, dfserr.ErrIsDir)
		}
		crc, err := sh.fs.Checksum(ctx, o.path)
		if err != nil {
			return err
		}
		const algorithm = "COMPOSITE-CRC32C"
		sum := fmt.Sprintf("%08x", crc)
		if sh.json {
			sh.printJSON(map[string]any{"path": o.shown, "algorithm": algorithm, "checksum": sum, "chunk_size": o.info.ChunkSize})
			return nil
		}
		sh.printf("%s\t%s\t%s", o.shown, algorithm, sum)
		if sh.opts.on("v") {
			sh.printf("\tBlockSize=%d", o.info.ChunkSize)
		}
		fmt.Fprintln(sh.out)
		return nil
	})
}
