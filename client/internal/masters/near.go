package masters

import (
	"cmp"
	"math/rand/v2"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// near is the client's locality, as reported by the leader. It is read without a lock, because the
// callers that place or read chunks may hold any lock.
type near struct {
	server dfs.ServerID // the chunkserver on this machine, or the configured one; 0 if none
	rack   string       // that chunkserver's rack, or the configured one; "" if unknown
	inRack []uint64     // the chunkservers in rack, if server is 0
}

func nearOf(r *dfsv1.OpenSessionReply) *near {
	return &near{server: dfs.ServerID(r.GetNearServer()), rack: r.GetNearRack(), inRack: r.GetRackServers()}
}

// NearForReading returns the preferred chunkserver for reads, or 0, and the rack to prefer next, or
// "".
func (m *Conn) NearForReading() (dfs.ServerID, string) {
	n := m.near.Load()
	if n == nil {
		return m.cfg.NearServer, ""
	}
	return cmp.Or(m.cfg.NearServer, n.server), n.rack
}

// NearForPlacing returns the preferred chunkserver for a new chunk: that of NearForReading, or else
// a random one in the rack, or 0.
func (m *Conn) NearForPlacing() dfs.ServerID {
	server, _ := m.NearForReading()
	if n := m.near.Load(); server == 0 && n != nil && len(n.inRack) > 0 {
		return dfs.ServerID(n.inRack[rand.IntN(len(n.inRack))])
	}
	return server
}
