package master

import (
	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// proofs is what chunkservers are given to check what clients and other chunkservers say that a
// master has said (docs/adr/0040-users-and-permits.md).
type proofs struct{ l *leader }

// Keys implements replicas.Permits.
func (p proofs) Keys(server dfs.ServerID, reply *dfsv1.HeartbeatReply) {
	reply.SealKey = p.l.gate.permits.SealKey(server)
	for _, k := range p.l.gate.permits.ChunkKeys(server, p.l.clock.now()) {
		reply.PermitKeys = append(reply.PermitKeys, &dfsv1.PermitKey{Period: k.Period, Key: k.Key})
	}
}

// Seal implements replicas.Permits.
func (p proofs) Seal(config *dfsv1.ChunkConfig) {
	text := claim.Config(config)
	for _, r := range config.GetReplicas() {
		r.Permit = auth.Seal(p.l.gate.permits.SealKey(dfs.ServerID(r.GetServer())), text)
	}
}

// Copy implements replicas.Permits.
func (p proofs) Copy(chunk dfs.ChunkID, target, source dfs.ServerID) []byte {
	return p.l.gate.permits.ChunkKey(source, p.l.clock.now()).ChunkPermit(target.String(), chunk, false)
}
