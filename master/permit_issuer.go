package master

import (
	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// permitIssuer issues the keys and seals with which a chunkserver verifies that what clients and
// other chunkservers relay came from a master (docs/adr/0040-users-and-permits.md).
type permitIssuer struct{ l *leader }

// Keys implements replicas.Permits.
func (p permitIssuer) Keys(server dfs.ServerID, reply *dfsv1.HeartbeatReply) {
	reply.SealKey = p.l.authority.permits.SealKey(server)
	for _, k := range p.l.authority.permits.ChunkKeys(server, p.l.clock.now()) {
		reply.PermitKeys = append(reply.PermitKeys, &dfsv1.PermitKey{Period: k.Period, Key: k.Key})
	}
}

// Seal implements replicas.Permits.
func (p permitIssuer) Seal(config *dfsv1.ChunkConfig) {
	text := claim.Config(config)
	for _, r := range config.GetReplicas() {
		r.Permit = auth.Seal(p.l.authority.permits.SealKey(dfs.ServerID(r.GetServer())), text)
	}
}

// Copy implements replicas.Permits.
func (p permitIssuer) Copy(chunk dfs.ChunkID, target, source dfs.ServerID) []byte {
	return p.l.authority.permits.ChunkKey(source, p.l.clock.now()).ChunkPermit(target.String(), chunk, false)
}
