package vfs

import (
	"encoding/binary"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Small files are replaced whole by WriteFile, and end with a checksum of their contents.

// WithCRC appends the CRC-32C of b to it, big-endian.
func WithCRC(b []byte) []byte { return binary.BigEndian.AppendUint32(b, dfs.CRC(b)) }

// CheckCRC undoes WithCRC, and returns a part of b. Errors wrap dfserr.ErrCorrupt.
func CheckCRC(b []byte) ([]byte, error) {
	if len(b) < 4 {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "%d bytes long", len(b))
	}
	body, sum := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	if got := dfs.CRC(body); got != sum {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "CRC %08x, but the stored value is %08x", got, sum)
	}
	return body, nil
}
