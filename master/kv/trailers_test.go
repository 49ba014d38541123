package kv

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/dgraph-io/badger/v4/fb"
)

// TestDamagedTrailers flips each bit at the end of a block. Badger also drops its error for a
// checksum that cannot be parsed. Only damage to the checksum's length leaves no trace.
func TestDamagedTrailers(t *testing.T) {
	s := openTwoTables(t)
	data, err := os.ReadFile(s.newer.Name())
	must(t, err)
	var block fb.BlockOffset
	fb.GetRootAsTableIndex(data[len(s.blocks):], 0).Offsets(&block, 1)
	end := int(block.Offset() + block.Len())
	for at := end - 16; at < end; at++ {
		for bit := range 8 {
			damaged := bytes.Clone(s.blocks[:end])
			damaged[at] ^= 1 << bit
			s.overwrite(t, 0, damaged)
			err := new(tableVerifier).verifyBlock(damaged[block.Offset():], s.opts.badger("").Compression)
			if s.scanIsWrong() && (err == nil || !strings.Contains(err.Error(), "footer")) {
				t.Fatalf("a read has missed damage %d bytes before the end of a block: %v", end-at, err)
			}
		}
	}
}
