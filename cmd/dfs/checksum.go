package main

import (
	"context"
	"fmt"
	"hash/crc32"
)

func runChecksum(ctx context.Context, sh *shell, args []string) error {
	castagnoli := crc32.MakeTable(crc32.Castagnoli)
	return sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		h := crc32.New(castagnoli)
		err := sh.reading(ctx, o, func(r reader) error {
			_, err := pour(ctx, h, r)
			return err
		})
		if err != nil {
			return err
		}
		const algorithm = "COMPOSITE-CRC32C"
		sum := fmt.Sprintf("%08x", h.Sum32())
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
