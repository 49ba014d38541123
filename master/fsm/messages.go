package fsm

import (
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file converts between the messages of RPCs and the types of the state.

// LockOf decodes the lock in a session's request.
func LockOf(session dfs.SessionID, s *dfsv1.LockSpec) (locks.Kind, locks.Lock) {
	l := locks.Lock{
		Owner: locks.Owner{Session: session, ID: s.GetOwner()}, First: s.GetFirst(), Last: s.GetLast(),
		Mode: schema.ModeOf(s.GetExclusive()), PID: s.GetPid(), Guard: s.GetGuard(),
	}
	if s.GetPosix() {
		return locks.Posix, l
	}
	l.First, l.Last = 0, locks.End
	return locks.Flock, l
}

// nobody is the uid and gid of a request without a caller, which must not run as root.
const nobody = 65534

// CallerOf reads the caller of a request. A request without one runs as nobody (uid and gid 65534),
// not as root.
func CallerOf(c *dfsv1.Caller) permission.Caller {
	if c == nil {
		return permission.Caller{UID: nobody, GID: nobody}
	}
	who := permission.Caller{UID: c.GetUid(), GID: c.GetGid(), Groups: c.GetGroups(), Within: string(c.GetWithin())}
	if p := c.GetCapabilities(); p.GetSet() != 0 {
		who.Capabilities = &permission.Capabilities{
			Set: p.GetSet(), Users: rangesOf(p.GetUsers()), Groups: rangesOf(p.GetGroups()), Given: rangesOf(p.GetGiven()),
		}
	}
	return who
}

func rangesOf(list []*dfsv1.IDRange) []permission.Range {
	out := make([]permission.Range, len(list))
	for i, r := range list {
		out[i] = permission.Range{First: r.GetFirst(), Last: r.GetLast()}
	}
	return out
}

// RefOf reads a reference; nil is the root. The path is shared.
func RefOf(r *dfsv1.Ref) namespace.Ref {
	return namespace.Ref{Inode: dfs.InodeID(r.GetInode()), Path: r.GetPath(), NoFollow: r.GetNoFollow()}
}

// ConfigOf returns a chunk's configuration, with server ids but no addresses.
func ConfigOf(id dfs.ChunkID, r *chunks.Record) *dfsv1.ChunkConfig {
	replicas := make([]*dfsv1.ServerAddr, len(r.Members()))
	for i, s := range r.Members() {
		replicas[i] = &dfsv1.ServerAddr{Server: uint64(s)}
	}
	var stripe *dfsv1.Stripe
	if r.Coded != nil {
		stripe = schema.StripeProto(id, &r.Coded.Stripe)
	}
	return &dfsv1.ChunkConfig{
		Chunk: uint64(id), Version: uint64(r.Version), Replicas: replicas, ChunkSize: 1 << r.ChunkSizeLog2, Replication: r.Replication,
		Index: r.Index, Inode: uint64(r.Inode), Born: r.Born, Seed: r.Seed, CutLength: r.TruncateLength, CutVersion: uint64(r.TruncateVersion),
		Pins: schema.RecastOrNil[uint64](r.Pins), Ownerless: r.Inode == 0, Stripe: stripe,
	}
}

// OnlySeed reports whether the first of a file's configurations has a seed that is all of its data.
// A writer opens the tail, and the chunk is born before that closes again, unless it has several
// pins (chunks.Acknowledged).
func OnlySeed(n *namespace.Inode, configs []*dfsv1.ChunkConfig) bool {
	if n.TailOpen || len(configs) == 0 {
		return false
	}
	c := configs[0]
	return len(c.GetSeed()) > 0 && !c.GetBorn() && c.GetCutVersion() == 0 && len(c.GetPins()) <= 1
}

// AttrOf returns an inode's attributes; see schema.AttrOf.
func AttrOf(id dfs.InodeID, n *namespace.Inode) *dfsv1.Attr { return schema.AttrOf(id, n) }
