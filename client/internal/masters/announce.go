package masters

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// partBytes bounds one part of an announcement. The rest of a message is for the lists' tags
	// and lengths.
	partBytes = rpc.MaxMessage - 64
	// leadingPermits is how many permits take precedence over the inodes in a part.
	leadingPermits = 1 << 17
)

// splitAnnouncement cuts a stream's first message, which lists all handles, into parts that each
// fit in a message. r becomes the first part. A leader of an earlier release reads no other, so
// that part gets what such a leader needs most: the inodes come before most of their permits.
func splitAnnouncement(r *dfsv1.KeepAliveRequest) (parts []*dfsv1.KeepAliveRequest) {
	opened, inodes, permits := r.GetOpened(), r.GetOpenInodes(), r.GetOpenPermits()
	r.Opened, r.OpenInodes, r.OpenPermits = nil, nil, nil
	for part := r; ; part = (&dfsv1.KeepAliveRequest{Session: r.GetSession()}) {
		free := partBytes - proto.Size(part)
		part.Opened = take(&opened, &free, func(o *dfsv1.OpenedHandle) int { return protowire.SizeTag(16) + protowire.SizeBytes(proto.Size(o)) })
		reserved := min(len(permits), leadingPermits) * protowire.SizeFixed64()
		free -= reserved
		part.OpenInodes = take(&inodes, &free, protowire.SizeVarint)
		free += reserved
		part.OpenPermits = take(&permits, &free, func(uint64) int { return protowire.SizeFixed64() })
		part.Continued = len(opened)+len(inodes)+len(permits) > 0
		if parts = append(parts, part); !part.GetContinued() {
			return parts
		}
	}
}

// take removes and returns as many leading items as fit in free bytes, and deducts their size.
func take[T any](list *[]T, free *int, size func(T) int) []T {
	n := 0
	for _, item := range *list {
		bytes := size(item)
		if bytes > *free {
			break
		}
		*free -= bytes
		n++
	}
	taken := (*list)[:n]
	*list = (*list)[n:]
	return taken
}
