package masters

import (
	"google.golang.org/protobuf/proto"

	dfsv1 "dfs/proto/dfs/v1"
)

// invokeUnderTrust makes a call. If that is a read and the client trusts its cache, it lets the
// leader answer without asking a follower (docs/design/caching.md). Such a reply is valid exactly
// as long as the cache, so the call is repeated if trust has ended before the reply is there.
func (m *Conn) invokeUnderTrust(req, reply any, invoke func() error) error {
	stream := streamField(req)
	if stream == nil || m.cache == nil {
		return invoke()
	}
	period, trusted := m.cache.Trust() // first, because the period ends with its stream
	if !trusted {
		return invoke()
	}
	*stream = m.Stream()
	err := invoke()
	*stream = 0
	if now, trusted := m.cache.Trust(); err != nil || trusted && now == period {
		return err // The leader confirms its refusals.
	}
	proto.Reset(reply.(proto.Message))
	return invoke()
}

// streamField returns the field in which a request names the keep-alive stream, or nil.
func streamField(req any) *uint64 {
	switch r := req.(type) {
	case *dfsv1.GetAttrRequest:
		return &r.Stream
	case *dfsv1.ReadDirRequest:
		return &r.Stream
	case *dfsv1.GetChunksRequest:
		if !r.GetForWrite() && !r.GetUnsynced() {
			return &r.Stream
		}
	}
	return nil
}
