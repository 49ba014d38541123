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
	Permits *auth.Permits
	Now     func() time.Time // the cluster's clock
}

// Keys implements chunkcalls.Permits.
func (p PermitIssuer) Keys(server dfs.ServerID, reply *dfsv1.HeartbeatReply) {
	reply.SealKey = p.Permits.SealKey(server)
	for _, k := range p.Permits.ChunkKeys(server, p.Now()) {
		reply.PermitKeys = append(reply.PermitKeys, &dfsv1.PermitKey{Period: k.Period, Key: k.Key})
	}
}

// Seal implements chunkcalls.Permits.
func (p PermitIssuer) Seal(config *dfsv1.ChunkConfig) {
	text := claim.Config(config)
	for _, r := range config.GetReplicas() {
		r.Permit = auth.Seal(p.Permits.SealKey(dfs.ServerID(r.GetServer())), text)
	}
}

// Copy implements chunkcalls.Permits.
func (p PermitIssuer) Copy(chunk dfs.ChunkID, target, source dfs.ServerID) []byte {
	return p.Permits.ChunkKey(source, p.Now()).ChunkPermit(target.String(), chunk, false)
}

// LocalIssuer is the PermitIssuer of a cluster without certificates. Its chunkservers run as one
// user and trust each other, so only clients need permits.
type LocalIssuer struct{ PermitIssuer }

// Seal implements chunkcalls.Permits.
func (LocalIssuer) Seal(*dfsv1.ChunkConfig) {}

// Copy implements chunkcalls.Permits.
func (LocalIssuer) Copy(dfs.ChunkID, dfs.ServerID, dfs.ServerID) []byte { return nil }
