package webhdfs

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash"
	"hash/crc32"
	"slices"
)

// bytesPerCRC is the number of bytes that one CRC covers in HDFS by default.
const bytesPerCRC = 512

func (q *request) checksum(quick context.Context) error {
	if q.redirects() {
		if _, err := q.readable(quick); err != nil {
			return err
		}
		return q.redirect()
	}
	_, a, err := q.openFile(quick)
	if err != nil {
		return err
	}
	ctx, cancel := q.longContext(q.r.Context(), "use dfs checksum, or distcp -skipcrccheck")
	defer cancel()
	var algorithm string
	var sum []byte
	if isHadoop(q.r) { // its WebHDFS client can decode no other kind
		digest := newMD5OfCRCs(a.ChunkSize)
		err = q.Read(ctx, q.w, q.file, 0, a.Size, digest.add)
		algorithm, sum = digest.sum()
	} else {
		var crc uint32
		crc, err = q.file.Checksum(ctx)
		algorithm, sum = "COMPOSITE-CRC32C", binary.BigEndian.AppendUint32(nil, crc)
	}
	if err != nil {
		return withCause(ctx, err)
	}
	return q.reply(object{"FileChecksum": object{"algorithm": algorithm, "bytes": hex.EncodeToString(sum), "length": len(sum)}})
}

// md5OfCRCs computes the default file checksum of HDFS, for the same bytes and block size: the MD5
// of the per-block MD5s of the CRCs.
type md5OfCRCs struct {
	size, blockSize int64     // bytes; blockSize is a multiple of bytesPerCRC
	block           hash.Hash // of the current block
	blocks          []byte    // sums of the completed blocks
}

func newMD5OfCRCs(blockSize int64) *md5OfCRCs {
	return &md5OfCRCs{blockSize: blockSize, block: md5.New()}
}

// add hashes the next bytes. Except in the last call, len(p) must be a multiple of bytesPerCRC. It
// never fails.
func (m *md5OfCRCs) add(p []byte) error {
	table, crc := crc32.MakeTable(crc32.Castagnoli), make([]byte, 4)
	for part := range slices.Chunk(p, bytesPerCRC) {
		binary.BigEndian.PutUint32(crc, crc32.Checksum(part, table))
		m.block.Write(crc)
		if m.size += int64(len(part)); m.size%m.blockSize == 0 {
			m.blocks = m.block.Sum(m.blocks)
			m.block.Reset()
		}
	}
	return nil
}

func (m *md5OfCRCs) sum() (algorithm string, sum []byte) {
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
	perCRC, perBlock, kind := uint32(bytesPerCRC), uint64(0), "CRC32C"
	switch {
	case m.size == 0:
		perCRC, kind = 0, "CRC32"
	case m.size > m.blockSize:
		perBlock = uint64(m.blockSize / bytesPerCRC)
	}
	sum = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, perCRC), perBlock)
	return fmt.Sprintf("MD5-of-%dMD5-of-%d%s", perBlock, perCRC, kind), append(sum, digest[:]...)
}
