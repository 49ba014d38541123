package master

import (
	"slices"
	"time"

	"dfs/master/internal/clientstate/session"
	dfsv1 "dfs/proto/dfs/v1"
)

// The leader answers a caching client's reads without asking a follower (docs/design/caching.md).
// The client accepts such a reply only while it trusts its cache. Until that trust ends, no later
// leader acknowledges or reveals a change of an inode.

// mayAnswerAlone reports whether a request only reads, and comes from a client whose trust in its
// cache this leader renews.
func (l *leader) mayAnswerAlone(req any) bool {
	var stream uint64
	switch r := req.(type) {
	case *dfsv1.GetAttrRequest:
		stream = r.GetStream()
	case *dfsv1.ReadDirRequest:
		stream = r.GetStream()
	case *dfsv1.GetChunksRequest:
		if !r.GetForWrite() && !r.GetUnsynced() {
			stream = r.GetStream()
		}
	}
	return stream != 0 && l.Coherence.OnStream(session.Of(req), stream, time.Now())
}

// asSafeAsCache reports whether a reply has only what cache leases cover. They do not cover the
// length of an open tail, the names of snapshots, or chunk locations, which a client keeps beyond
// the end of its trust.
func asSafeAsCache(reply any) bool {
	covered := func(a *dfsv1.Attr) bool { return !a.GetTailOpen() && a.GetSnapshot() == 0 }
	switch r := reply.(type) {
	case *dfsv1.AttrReply:
		return covered(r.GetAttr())
	case *dfsv1.ReadDirReply:
		return covered(r.GetDir()) && !slices.Contains(r.GetEntries().GetTailOpen(), true)
	case *dfsv1.GetChunksReply:
		return covered(r.GetAttr()) && r.GetAttr().GetInline()
	}
	return false
}
