package webhdfs

import (
	"context"
	"encoding/binary"
	"encoding/hex"

	"dfs/internal/hadoop"
)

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
		digest := hadoop.NewMD5OfCRCs(a.ChunkSize)
		err = q.Read(ctx, q.w, q.file, 0, a.Size, digest.Add)
		algorithm, sum = digest.Sum()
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
