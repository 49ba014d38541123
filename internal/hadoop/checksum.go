package hadoop

import (
	"crypto/md5"
	"encoding/binary"
	"fmt"
	"hash"
	"hash/crc32"
	"slices"
)

// BytesPerCRC is the number of bytes that one CRC covers in HDFS by default.
const BytesPerCRC = 512

// MD5OfCRCs computes the default file checksum of HDFS, for the same bytes and block size: the MD5
// of the per-block MD5s of the CRCs.
type MD5OfCRCs struct {
	size, blockSize int64     // bytes; blockSize is a multiple of BytesPerCRC
	block           hash.Hash // of the current block
	blocks          []byte    // sums of the completed blocks
}

// NewMD5OfCRCs begins the checksum of a file with blocks of blockSize bytes.
func NewMD5OfCRCs(blockSize int64) *MD5OfCRCs {
	return &MD5OfCRCs{blockSize: blockSize, block: md5.New()}
}

// Add hashes the next bytes. Except in the last call, len(p) must be a multiple of BytesPerCRC. It
// never fails.
func (m *MD5OfCRCs) Add(p []byte) error {
	table, crc := crc32.MakeTable(crc32.Castagnoli), make([]byte, 4)
	for part := range slices.Chunk(p, BytesPerCRC) {
		binary.BigEndian.PutUint32(crc, crc32.Checksum(part, table))
		m.block.Write(crc)
		if m.size += int64(len(part)); m.size%m.blockSize == 0 {
			m.blocks = m.block.Sum(m.blocks)
			m.block.Reset()
		}
	}
	return nil
}

// Sum returns the checksum of the bytes so far, and its name in HDFS.
func (m *MD5OfCRCs) Sum() (algorithm string, sum []byte) {
	blocks := m.blocks
	if m.size%m.blockSize != 0 {
		blocks = m.block.Sum(blocks)
	}
	// HDFS hashes its whole buffer, which starts at 32 bytes and grows by doubling.
	bufLen := 32
	for bufLen < len(blocks) {
		bufLen *= 2
	}
	digest := md5.Sum(append(blocks, make([]byte, bufLen-len(blocks))...))
	perCRC, perBlock, kind := uint32(BytesPerCRC), uint64(0), "CRC32C"
	switch {
	case m.size == 0:
		perCRC, kind = 0, "CRC32"
	case m.size > m.blockSize:
		perBlock = uint64(m.blockSize / BytesPerCRC)
	}
	sum = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, perCRC), perBlock)
	return fmt.Sprintf("MD5-of-%dMD5-of-%d%s", perBlock, perCRC, kind), append(sum, digest[:]...)
}
