package schema

import (
	"bytes"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// Counters is the value under z/counters.
type Counters struct {
	namespace.Totals
	Chunk chunks.Totals
}

// FileChunk is the value under c/<inode><n>.
type FileChunk dfs.ChunkID

// XattrValue is the value under x/<inode><name>.
type XattrValue []byte

// IndexEntry is the empty value under e/<server><chunk>.
type IndexEntry struct{}

// Encode returns the stored form of a decoded value.
func Encode(v any) ([]byte, error) { return EncodeSince(v, 0) }

// EncodeSince is Encode that also dates the value of a d/, x/ or c/ key. Only SinceOf reads that
// index.
func EncodeSince(v any, since dfs.Index) ([]byte, error) {
	var m proto.Message
	switch v := v.(type) {
	case *namespace.Inode:
		m = inodeProto(v)
	case namespace.Dentry:
		m = &dfsv1.Dentry{Inode: uint64(v.Inode), Type: v.Type, Since: uint64(since)}
	case *chunks.Record:
		m = recordProto(v)
	case FileChunk:
		m = &dfsv1.ChunkRef{Chunk: uint64(v), Since: uint64(since)}
	case IndexEntry:
		return []byte{}, nil
	case DirSums:
		m = v.proto()
	case XattrValue:
		m = &dfsv1.Xattr{Value: v, Since: uint64(since)}
	case namespace.Orphan:
		m = &dfsv1.Orphan{
			UnlinkedAtNs: v.UnlinkedAt, Subtree: v.Subtree, NamesGone: []byte(v.NamesGone), ChunksGone: v.ChunksGone, Linkable: uint64(v.Linkable),
			KeptFor: v.KeptFor, KeptAtNs: v.KeptAt,
		}
	case chunks.Garbage:
		m = &dfsv1.Garbage{Replicas: dfs.Recast[uint64](v.Replicas), Version: uint64(v.Version), DeletedAtNs: v.DeletedAt}
	case *locks.Record:
		m = &dfsv1.FileLocks{Flock: heldProto(v.Flock), Posix: heldProto(v.Posix)}
	case Counters:
		m = countersProto(v)
	case proto.Message: // sessions, nonces, replies, servers, the cluster
		m = v
	default:
		return nil, dfserr.Errorf(dfserr.ErrFormat, "a value of type %T", v)
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrFormat, "encode %T: %v", v, err)
	}
	return b, nil
}

// SinceOf returns the index from which an i/, d/, x/ or c/ key has had a stored value.
func SinceOf(key, value []byte) (dfs.Index, error) {
	m, err := unmarshal(key, value)
	switch m := m.(type) {
	case *dfsv1.Inode:
		return dfs.Index(m.GetVersion()), nil
	case interface{ GetSince() uint64 }:
		return dfs.Index(m.GetSince()), nil
	}
	return 0, err
}

// Decode reads the stored value of a key. The result shares nothing with value. Errors wrap
// ErrCorrupt.
func Decode(key, value []byte) (any, error) {
	if len(key) >= PrefixLen && key[0] == KindReplica {
		return IndexEntry{}, nil
	}
	m, err := unmarshal(key, value)
	switch m := m.(type) {
	case *dfsv1.Inode:
		return inodeOf(m), nil
	case *dfsv1.Dentry:
		return namespace.Dentry{Inode: dfs.InodeID(m.GetInode()), Type: m.GetType()}, nil
	case *dfsv1.ChunkRecord:
		return recordOf(m), nil
	case *dfsv1.ChunkRef:
		return FileChunk(m.GetChunk()), nil
	case *dfsv1.DirectorySums:
		return dirSumsOf(m), nil
	case *dfsv1.Xattr:
		return XattrValue(m.GetValue()), nil
	case *dfsv1.Orphan:
		return namespace.Orphan{
			UnlinkedAt: m.GetUnlinkedAtNs(), Subtree: m.GetSubtree(), NamesGone: string(m.GetNamesGone()),
			ChunksGone: m.GetChunksGone(), Linkable: dfs.SessionID(m.GetLinkable()), KeptFor: m.GetKeptFor(), KeptAt: m.GetKeptAtNs(),
		}, nil
	case *dfsv1.Garbage:
		return chunks.Garbage{Replicas: ServerIDs(m.GetReplicas()), Version: dfs.Version(m.GetVersion()), DeletedAt: m.GetDeletedAtNs()}, nil
	case *dfsv1.FileLocks:
		r := &locks.Record{Flock: heldOf(m.GetFlock()), Posix: heldOf(m.GetPosix())}
		if err := r.Check(); err != nil {
			return nil, corrupt(key, err)
		}
		return r, nil
	case *dfsv1.Counters:
		return countersOf(m), nil
	}
	return m, err
}

func corrupt(key []byte, err error) error {
	return dfserr.Errorf(dfserr.ErrCorrupt, "value of key %q: %v", key, err)
}

// unmarshal reads the message that is stored under a key. It returns nil with an error.
func unmarshal(key, value []byte) (m proto.Message, _ error) {
	switch {
	case len(key) < PrefixLen:
	case key[0] == KindInode:
		m = &dfsv1.Inode{}
	case key[0] == KindAccess:
		m = &dfsv1.AccessTimes{}
	case key[0] == KindDentry:
		m = &dfsv1.Dentry{}
	case key[0] == KindChunk:
		m = &dfsv1.ChunkRecord{}
	case key[0] == KindFile:
		m = &dfsv1.ChunkRef{}
	case key[0] == KindSums:
		m = &dfsv1.DirectorySums{}
	case key[0] == KindXattr:
		m = &dfsv1.Xattr{}
	case key[0] == KindOrphan:
		m = &dfsv1.Orphan{}
	case key[0] == KindGarbage:
		m = &dfsv1.Garbage{}
	case key[0] == KindLocks:
		m = &dfsv1.FileLocks{}
	case key[0] == KindMark:
		m = &dfsv1.LockMark{}
	case key[0] == KindDirName:
		m = &dfsv1.DirectoryName{}
	case key[0] == KindFurther:
		m = &dfsv1.FurtherNames{}
	case (key[0] == KindSnapshot || key[0] == KindDeleted) && len(key) == PrefixLen+8:
		m = &dfsv1.SnapshotRecord{}
	case key[0] == KindDirSnaps:
		m = &dfsv1.DirectorySnapshots{}
	case key[0] == KindUnsynced:
		m = &dfsv1.UnsyncedFile{}
	case under(key, KeyLosses):
		m = &dfsv1.LossRecord{}
	case key[0] == KindGivenUp:
		m = &dfsv1.GivenUpChunk{}
	case key[0] == KindOld:
		m = &dfsv1.OldValue{}
	case key[0] == KindReference:
		m = &dfsv1.OldValueReference{}
	case string(key) == string(KeySnapshots):
		m = &dfsv1.SnapshotTotals{}
	case string(key) == string(KeyCount):
		m = &dfsv1.CountRecord{}
	case under(key, KeyQuotas):
		m = &dfsv1.QuotaMark{}
	case under(key, KeyExpiry):
		m = &dfsv1.ExpiryRecord{}
	case under(key, KeyPolicies):
		m = &dfsv1.PolicyMark{}
	case key[0] == KindTruncation:
		m = &dfsv1.Truncation{}
	case key[0] == KindSession:
		m = &dfsv1.SessionRecord{}
	case key[0] == KindNonce:
		m = &dfsv1.NonceRecord{}
	case key[0] == KindReply:
		m = &dfsv1.CachedReply{}
	case string(key) == string(KeyCounters):
		m = &dfsv1.Counters{}
	case string(key) == string(KeyClock):
		m = &dfsv1.ClockRecord{}
	case string(key) == string(KeyServerIndex):
		m = &dfsv1.ServerIndexRecord{}
	case string(key) == string(KeyUsed):
		m = &dfsv1.UsedRecord{}
	case string(key) == string(KeyCluster):
		m = &dfsv1.ClusterRecord{}
	case under(key, KeyServers):
		m = &dfsv1.ServerRecord{}
	case under(key, KeyMasters):
		m = &dfsv1.MasterRecord{}
	case under(key, KeyTokens):
		m = &dfsv1.TokenRecord{}
	case under(key, KeyKeys):
		m = &dfsv1.KeyRecord{}
	case under(key, KeyMembers):
		m = &dfsv1.MemberRecord{}
	case under(key, KeySettings):
		m = &dfsv1.SettingRecord{}
	}
	if m == nil {
		return nil, corrupt(key, dfserr.ErrFormat)
	}
	if err := proto.Unmarshal(value, m); err != nil {
		return nil, corrupt(key, err)
	}
	return m, nil
}

// under reports whether key has the prefix and is longer than it.
func under(key, prefix []byte) bool { return len(key) > len(prefix) && bytes.HasPrefix(key, prefix) }

func inodeProto(n *namespace.Inode) *dfsv1.Inode {
	m := &dfsv1.Inode{
		Mode: n.Mode, Uid: n.UID, Gid: n.GID, Nlink: n.Nlink, Rdev: n.Rdev,
		Length: n.Length, AtimeNs: n.Atime, MtimeNs: n.Mtime, CtimeNs: n.Ctime, BtimeNs: n.Btime,
		SymlinkTarget: n.Target, ChunkSizeLog2: n.ChunkSizeLog2, Replication: n.Replication, InlineData: n.Inline,
		TailOpen: n.TailOpen, Chunks: n.Chunks, Parent: uint64(n.Parent), Version: uint64(n.Version),
		Entries: n.Entries, Subdirs: n.Subdirs, Xattrs: n.Xattrs, XattrBytes: n.XattrBytes, Holes: n.Holes,
		BehindSession: uint64(n.DelegatedTo), BehindNumber: uint64(n.DelegationIndex), FencedAt: uint64(n.FencedAt), Awaits: n.Awaits,
		Acl: bytesOf(n.ACL), DefaultAcl: bytesOf(n.DefaultACL), Flags: uint32(n.Flags), Guarded: n.Guarded, Home: uint64(n.Home),
		DatedAt: uint64(n.DatedAt), TimeSet: n.TimeSet, WritesWatched: n.WritesWatched, Unclosed: n.Unclosed, MovedNs: n.MovedAt,
		Shared: n.Shared, RestoredIn: uint64(n.RestoredIn), ActiveNs: n.ActiveAt,
	}
	if n.Moves != nil {
		m.PlacedAt = uint64(n.Moves.PlacedAt)
		for _, r := range n.Moves.Left {
			m.Left = append(m.Left, &dfsv1.SnapshotRange{Directory: uint64(r.Dir), First: uint64(r.First), Last: uint64(r.Last)})
		}
	}
	return m
}

// LevelRestoredIn is the apply level that added Inode.RestoredIn.
const LevelRestoredIn = 23

func inodeOf(m *dfsv1.Inode) *namespace.Inode {
	return &namespace.Inode{
		Mode: m.GetMode(), UID: m.GetUid(), GID: m.GetGid(), Nlink: m.GetNlink(), Rdev: m.GetRdev(),
		Length: m.GetLength(), Atime: m.GetAtimeNs(), Mtime: m.GetMtimeNs(), Ctime: m.GetCtimeNs(), Btime: m.GetBtimeNs(),
		Target: m.GetSymlinkTarget(), ChunkSizeLog2: m.GetChunkSizeLog2(), Replication: m.GetReplication(), Inline: m.GetInlineData(),
		TailOpen: m.GetTailOpen(), Chunks: m.GetChunks(), Parent: dfs.InodeID(m.GetParent()), Version: dfs.Index(m.GetVersion()),
		Entries: m.GetEntries(), Subdirs: m.GetSubdirs(), Xattrs: m.GetXattrs(), XattrBytes: m.GetXattrBytes(), Holes: m.GetHoles(),
		DelegatedTo: dfs.SessionID(m.GetBehindSession()), DelegationIndex: dfs.Index(m.GetBehindNumber()), FencedAt: dfs.Index(m.GetFencedAt()), Awaits: m.GetAwaits(),
		ACL: permission.ACL(m.GetAcl()), DefaultACL: permission.ACL(m.GetDefaultAcl()), Flags: namespace.Flags(m.GetFlags()), Guarded: m.GetGuarded(),
		Home: dfs.InodeID(m.GetHome()), RestoredIn: dfs.InodeID(m.GetRestoredIn()), Moves: movesOf(m),
		DatedAt: dfs.Index(m.GetDatedAt()), TimeSet: m.GetTimeSet(), WritesWatched: m.GetWritesWatched(), Unclosed: m.GetUnclosed(),
		Shared:  m.GetShared(),
		MovedAt: m.GetMovedNs(), ActiveAt: m.GetActiveNs(),
	}
}

func movesOf(m *dfsv1.Inode) *namespace.Moves {
	if m.GetPlacedAt() == 0 {
		return nil
	}
	moves := &namespace.Moves{PlacedAt: dfs.Index(m.GetPlacedAt())}
	for _, r := range m.GetLeft() {
		moves.Left = append(moves.Left, namespace.SnapshotRange{
			Dir: dfs.InodeID(r.GetDirectory()), First: dfs.Index(r.GetFirst()), Last: dfs.Index(r.GetLast()),
		})
	}
	return moves
}

// RecastOrNil is dfs.Recast that allocates nothing for an empty list.
func RecastOrNil[To, From ~uint64](list []From) []To {
	if len(list) == 0 {
		return nil
	}
	return dfs.Recast[To](list)
}

func bytesOf(a permission.ACL) []byte {
	if a == "" {
		return nil
	}
	return []byte(a)
}

func recordProto(r *chunks.Record) *dfsv1.ChunkRecord {
	return withCoding(&dfsv1.ChunkRecord{
		Inode: uint64(r.Inode), Index: r.Index, Version: uint64(r.Version), Replicas: dfs.Recast[uint64](r.Replicas), Replication: r.Replication,
		ChunkSizeLog2: r.ChunkSizeLog2, BirthIndex: uint64(r.Birth), Born: r.Born, Seed: r.Seed, CutLength: r.TruncateLength, CutVersion: uint64(r.TruncateVersion),
		Joining: dfs.Recast[uint64](r.Joining), Holes: r.Holes, CountedVersion: uint64(r.Counted.Version),
		CountedSeq: uint64(r.Counted.Seq), Unsettled: r.NeedsActivation, RequiredSeq: uint64(r.RequiredSeq), RequiredLength: r.RequiredLength,
		Pins: RecastOrNil[uint64](r.Pins), Adoptable: uint64(r.Adoptable), LostAfter: uint64(r.LostAfter), LostBefore: uint64(r.LostBefore),
		PinReplication: r.PinReplication, Class: r.Class,
	}, r)
}

func recordOf(m *dfsv1.ChunkRecord) *chunks.Record {
	return withCodingOf(&chunks.Record{
		Inode: dfs.InodeID(m.GetInode()), Index: m.GetIndex(), Version: dfs.Version(m.GetVersion()),
		Replicas: ServerIDs(m.GetReplicas()), Replication: m.GetReplication(),
		ChunkSizeLog2: m.GetChunkSizeLog2(), Birth: dfs.Index(m.GetBirthIndex()), Born: m.GetBorn(),
		Seed: m.GetSeed(), TruncateLength: m.GetCutLength(), TruncateVersion: dfs.Version(m.GetCutVersion()),
		Joining: ServerIDs(m.GetJoining()), Holes: m.GetHoles(),
		Counted:         chunks.Mutation{Version: dfs.Version(m.GetCountedVersion()), Seq: dfs.Seq(m.GetCountedSeq())},
		NeedsActivation: m.GetUnsettled(), RequiredSeq: dfs.Seq(m.GetRequiredSeq()), RequiredLength: m.GetRequiredLength(),
		Pins: RecastOrNil[dfs.Index](m.GetPins()), Adoptable: dfs.Index(m.GetAdoptable()),
		LostAfter: dfs.Index(m.GetLostAfter()), LostBefore: dfs.Index(m.GetLostBefore()),
		PinReplication: m.GetPinReplication(), Class: m.GetClass(),
	}, m)
}

func heldProto(list []locks.Lock) []*dfsv1.HeldLock {
	out, messages := make([]*dfsv1.HeldLock, len(list)), make([]dfsv1.HeldLock, len(list)) // A file can have thousands.
	for i, l := range list {
		messages[i] = dfsv1.HeldLock{
			Session: uint64(l.Owner.Session), Owner: l.Owner.ID, First: l.First, Last: l.Last, Exclusive: l.Mode == locks.Exclusive,
			Pid: l.PID, Since: uint64(l.Since), Guard: l.Guard,
		}
		out[i] = &messages[i]
	}
	return out
}

func heldOf(list []*dfsv1.HeldLock) []locks.Lock {
	if len(list) == 0 {
		return nil
	}
	out := make([]locks.Lock, len(list))
	for i, l := range list {
		out[i] = locks.Lock{
			Owner: locks.Owner{Session: dfs.SessionID(l.GetSession()), ID: l.GetOwner()}, First: l.GetFirst(), Last: l.GetLast(),
			Mode: ModeOf(l.GetExclusive()), PID: l.GetPid(), Since: dfs.Index(l.GetSince()), Guard: l.GetGuard(),
		}
	}
	return out
}

// ModeOf returns the mode of a lock.
func ModeOf(exclusive bool) locks.Mode {
	if exclusive {
		return locks.Exclusive
	}
	return locks.Shared
}

func countersProto(c Counters) *dfsv1.Counters {
	return &dfsv1.Counters{
		NextInode: uint64(c.NextInode), Inodes: c.Inodes, Directories: c.Directories, Bytes: c.Bytes,
		Orphans: c.Orphans, Subtrees: c.Subtrees, Protected: c.Protected, Acls: c.ACLs,
		NextChunk: uint64(c.Chunk.NextChunk), Chunks: c.Chunk.Chunks, Garbage: c.Chunk.Garbage,
		Stripes: c.Chunk.Stripes, CodedChunks: c.Chunk.CodedChunks, CodedBytes: c.Chunk.CodedBytes, FragmentBytes: c.Chunk.FragmentBytes,
	}
}

func countersOf(m *dfsv1.Counters) Counters {
	return Counters{
		Totals: namespace.Totals{
			NextInode: dfs.InodeID(m.GetNextInode()), Inodes: m.GetInodes(), Directories: m.GetDirectories(), Bytes: m.GetBytes(),
			Orphans: m.GetOrphans(), Subtrees: m.GetSubtrees(), Protected: m.GetProtected(), ACLs: m.GetAcls(),
		},
		Chunk: chunks.Totals{
			NextChunk: dfs.ChunkID(m.GetNextChunk()), Chunks: m.GetChunks(), Garbage: m.GetGarbage(),
			Stripes: m.GetStripes(), CodedChunks: m.GetCodedChunks(), CodedBytes: m.GetCodedBytes(), FragmentBytes: m.GetFragmentBytes(),
		},
	}
}

// ServerIDs converts the ids in a message.
func ServerIDs(numbers []uint64) []dfs.ServerID { return RecastOrNil[dfs.ServerID](numbers) }

// AttrOf returns an inode's stat(2) attributes as the state records them. For a file with TailOpen,
// the length is a lower bound.
func AttrOf(id dfs.InodeID, n *namespace.Inode) *dfsv1.Attr {
	a := &dfsv1.Attr{}
	SetAttr(a, id, n)
	return a
}

// SetAttr fills an empty message, which may be part of a slice of them.
func SetAttr(a *dfsv1.Attr, id dfs.InodeID, n *namespace.Inode) {
	a.Inode, a.Mode, a.Uid, a.Gid, a.Nlink, a.Rdev = uint64(id), n.Mode, n.UID, n.GID, n.Nlink, n.Rdev
	a.Length, a.AtimeNs, a.MtimeNs, a.CtimeNs, a.BtimeNs = n.Length, n.Atime, n.Mtime, n.Ctime, n.Btime
	a.SymlinkTarget, a.ChunkSize, a.Replication, a.Inline = n.Target, n.ChunkSize(), n.Replication, n.IsRegular() && n.Chunks == 0
	a.TailOpen, a.Chunks, a.Version, a.Xattrs = n.TailOpen, n.Chunks, uint64(n.Version), n.Xattrs
	a.Acl, a.DefaultAcl, a.Flags = bytesOf(n.ACL), bytesOf(n.DefaultACL), uint32(n.Flags)
	if a.Holes = n.Holes; a.GetInline() {
		a.Holes = n.Length - int64(len(n.Inline))
	}
}
