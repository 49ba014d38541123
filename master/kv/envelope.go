package kv

import (
	"encoding/binary"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A stored value's envelope is one format byte, the CRC32C (Castagnoli, big-endian) of key, format
// byte and value, and then the value. The checksum covers the key, to detect a value that appears
// under another key.
const (
	envelopeFormat = 1
	envelopeSize   = 5
)

// MaxKey and MaxValue are the largest key and value, in bytes.
const (
	MaxKey   = 4 << 10
	MaxValue = 1<<20 - envelopeSize - 1
)

// seal returns value in its envelope.
func seal(key, value []byte) []byte {
	return appendSealed(make([]byte, 0, envelopeSize+len(value)), key, value)
}

// appendSealed appends value in its envelope to b.
func appendSealed(b, key, value []byte) []byte {
	b = append(b, envelopeFormat)
	b = binary.BigEndian.AppendUint32(b, envelopeSum(key, b[len(b)-1:], value))
	return append(b, value...)
}

// envelopeSum takes the format byte as a slice of the envelope, because a new slice would allocate.
func envelopeSum(key, format, value []byte) uint32 {
	sum := dfs.CRC(key)
	sum = dfs.UpdateCRC(sum, format)
	return dfs.UpdateCRC(sum, value)
}

// unseal verifies an envelope and returns the value in it, a part of stored. Errors wrap ErrCorrupt
// or ErrFormat.
func unseal(key, stored []byte) ([]byte, error) {
	if len(stored) < envelopeSize {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "value of key %q is %d bytes long, an envelope has at least %d", key, len(stored), envelopeSize)
	}
	value := stored[envelopeSize:]
	if got, want := envelopeSum(key, stored[:1], value), binary.BigEndian.Uint32(stored[1:]); got != want {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "value of key %q has CRC %08x, but the stored value is %08x", key, got, want)
	}
	if stored[0] != envelopeFormat {
		return nil, dfserr.Errorf(dfserr.ErrFormat, "value of key %q has envelope format %d, but this version of dfs supports %d",
			key, stored[0], envelopeFormat)
	}
	return value, nil
}
