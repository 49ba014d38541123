package webhdfs

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"io"
	"os"
)

// bytesPerCRC is how many bytes HDFS checks by one CRC, unless it is told otherwise.
const bytesPerCRC = 512

func (q *request) checksum(quick context.Context) error {
	if q.redirects() {
		if _, err := q.readable(quick); err != nil {
			return err
		}
		return q.redirect()
	}
	a, err := q.openFile(quick, os.O_RDONLY)
	if err != nil {
		return err
	}
	ctx, cancel := q.long(q.r.Context(), "use dfs checksum, or distcp -skipcrccheck")
	defer cancel()
	var algorithm string
	var sum []byte
	if isHadoop(q.r) { // its WebHDFS client can decode no other kind
		algorithm, sum, err = md5OfCRCs(io.NewSectionReader(q.file.WithContext(ctx), 0, a.Size), a.Size, a.ChunkSize)
	} else {
		var crc uint32
		crc, err = q.FS.Checksum(ctx, q.path)
		algorithm, sum = "COMPOSITE-CRC32C", binary.BigEndian.AppendUint32(nil, crc)
	}
	if err != nil {
		return withCause(ctx, err)
	}
	return q.reply(object{"FileChecksum": object{"algorithm": algorithm, "bytes": hex.EncodeToString(sum), "length": len(sum)}})
}

// md5OfCRCs returns the checksum that HDFS has by default for the same bytes in blocks of the same
// size: the MD5 of each block's MD5 of its CRCs. blockSize is a multiple of bytesPerCRC.
func md5OfCRCs(r io.Reader, size, blockSize int64) (algorithm string, sum []byte, _ error) {
	table, buf := crc32.MakeTable(crc32.Castagnoli), make([]byte, min(size, 1<<20))
	var crcs, blocks []byte
	for off := int64(0); off < size; off += blockSize {
		block := md5.New()
		for left := min(blockSize, size-off); left > 0; {
			part := buf[:min(left, int64(len(buf)))]
			if _, err := io.ReadFull(r, part); err != nil {
				return "", nil, err
			}
			left, crcs = left-int64(len(part)), crcs[:0]
			for i := 0; i < len(part); i += bytesPerCRC {
				crcs = binary.BigEndian.AppendUint32(crcs, crc32.Checksum(part[i:min(i+bytesPerCRC, len(part))], table))
			}
			block.Write(crcs)
		}
		blocks = block.Sum(blocks)
	}
	// HDFS digests the whole of a buffer that begins with 32 bytes and grows by doubling.
	room := 32
	for room < len(blocks) {
		room *= 2
	}
	digest := md5.Sum(append(blocks, make([]byte, room-len(blocks))...))
	perCRC, perBlock, kind := uint32(bytesPerCRC), uint64(0), "CRC32C"
	switch {
	case size == 0:
		perCRC, kind = 0, "CRC32"
	case size > blockSize:
		perBlock = uint64(blockSize / bytesPerCRC)
	}
	sum = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, perCRC), perBlock)
	return fmt.Sprintf("MD5-of-%dMD5-of-%d%s", perBlock, perCRC, kind), append(sum, digest[:]...), nil
}
