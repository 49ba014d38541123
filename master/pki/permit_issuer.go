package pki

import (
	"time"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// PermitIssuer issues the keys and seals with which a chunkserver verifies that what clients and
// other chunkservers relay came from a master (docs/design/security.md).
type PermitIssuer struct {
	Authority *Authority
	Now       func() time.Time // the cluster's clock
}

// Keys implements chunkcalls.Permits.
func (p PermitIssuer) Keys(server dfs.ServerID, reply *dfsv1.HeartbeatReply) {
	reply.SealKey = p.Authority.Permits.SealKey(server)
	for _, k := range p.Authority.Permits.ChunkKeys(server, p.Now()) {
		reply.PermitKeys = append(reply.PermitKeys, &dfsv1.PermitKey{Period: k.Period, Key: k.Key})
	}
}

// Seal implements chunkcalls.Permits.
func (p PermitIssuer) Seal(config *dfsv1.ChunkConfig) {
	text := claim.Config(config)
	for _, r := range config.GetReplicas() {
		r.Permit = auth.Seal(p.Authority.Permits.SealKey(dfs.ServerID(r.GetServer())), text)
	}
}

// Copy implements chunkcalls.Permits.
func (p PermitIssuer) Copy(chunk dfs.ChunkID, target, source dfs.ServerID) []byte {
	return p.Authority.Permits.ChunkKey(source, p.Now()).ChunkPermit(target.String(), chunk, false)
}
