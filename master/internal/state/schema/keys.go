// Package schema defines the keys of the master's state and the encoding of their values
// (docs/format/metadata.md). It holds no state and does no I/O. Every byte that it writes is
// stored data, and the state machine's results depend on it, so nothing here may change its effect.
package schema

import (
	"bytes"
	"encoding/binary"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The key schema (docs/format/metadata.md, "Keys"): a kind, a slash, and big-endian ids, so that
// byte order is id order. A name, if present, is the last part and runs to the end of the key.
const (
	KindInode      = 'i' // i/<inode>
	KindAccess     = 'a' // a/<inode / InodesPerAccessKey>
	KindDentry     = 'd' // d/<parent><name>
	KindFile       = 'c' // c/<inode><n>
	KindChunk      = 'k' // k/<chunk>
	KindReplica    = 'e' // e/<server><chunk>
	KindXattr      = 'x' // x/<inode><name>
	KindSession    = 's' // s/<session>
	KindNonce      = 'n' // n/<nonce>
	KindReply      = 'r' // r/<session><slot>
	KindOrphan     = 'o' // o/<inode>
	KindGarbage    = 'g' // g/<index><chunk>
	KindLocks      = 'l' // l/<inode>
	KindMark       = 'h' // h/<session><inode>
	KindTruncation = 't' // t/<index>
	KindSums       = 'q' // q/<directory>
	KindDirName    = 'b' // b/<directory>
	KindFurther    = 'p' // p/<file><directory>
	KindSnapshot   = 'y' // y/<index>
	KindDeleted    = 'j' // j/<index>
	KindDirSnaps   = 'u' // u/<directory>
	KindOld        = 'v' // v/<key> 0 <until>
	KindReference  = 'w' // w/<index><v/ key>
	KindGivenUp    = 'f' // f/<chunk>
	KindUnsynced   = 'm' // m/<inode>
	KindSetting    = 'z' // z/…
)

// PrefixLen is the length of a kind and its slash.
const PrefixLen = 2

// The keys and prefixes of kind z. They are never modified.
var (
	KeyCounters    = []byte("z/counters")
	KeyCluster     = []byte("z/cluster")
	KeyClock       = []byte("z/clock")
	KeyUsed        = []byte("z/used")
	KeyServerIndex = []byte("z/index")
	KeyCount       = []byte("z/count")
	KeySnapshots   = []byte("z/snapshots")
	KeyQuotas      = []byte("z/quota/")
	KeyExpiry      = []byte("z/expiry/")
	KeyPolicies    = []byte("z/policy/")
	KeyLosses      = []byte("z/loss/")
	KeyServers     = []byte("z/server/")
	KeyMasters     = []byte("z/master/")
	KeyKeys        = []byte("z/key/")
	KeyTokens      = []byte("z/token/")
	KeyMembers     = []byte("z/member/")
	KeySettings    = []byte("z/setting/")
)

// AppendID appends a kind, its slash and an id.
func AppendID(b []byte, kind byte, id uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, kind, '/'), id)
}

// AppendInodeKey appends the key of an inode.
func AppendInodeKey(b []byte, id dfs.InodeID) []byte { return AppendID(b, KindInode, uint64(id)) }

// InodesPerAccessKey is how many consecutive inodes share a record of access times.
const InodesPerAccessKey = 64

// AppendAccessKey appends the key of the record that has an inode's access time.
func AppendAccessKey(b []byte, id dfs.InodeID) []byte {
	return AppendID(b, KindAccess, uint64(id)/InodesPerAccessKey)
}

// AppendDentryKey appends the key of a name in a directory.
func AppendDentryKey(b []byte, dir dfs.InodeID, name []byte) []byte {
	return append(AppendID(b, KindDentry, uint64(dir)), name...)
}

// AppendFileKey appends the key of the chunk at an index of a file.
func AppendFileKey(b []byte, inode dfs.InodeID, index int64) []byte {
	return binary.BigEndian.AppendUint64(AppendID(b, KindFile, uint64(inode)), uint64(index))
}

// AppendChunkKey appends the key of a chunk's record.
func AppendChunkKey(b []byte, id dfs.ChunkID) []byte { return AppendID(b, KindChunk, uint64(id)) }

// AppendUnsyncedKey appends the key of the mark of a file that may have unsynced writes.
func AppendUnsyncedKey(b []byte, id dfs.InodeID) []byte { return AppendID(b, KindUnsynced, uint64(id)) }

// AppendLossKey appends the key of the record that a file has lost writes.
func AppendLossKey(b []byte, id dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64(append(b, KeyLosses...), uint64(id))
}

// AppendGivenUpKey appends the key of a chunk that was given up.
func AppendGivenUpKey(b []byte, id dfs.ChunkID) []byte { return AppendID(b, KindGivenUp, uint64(id)) }

// AppendReplicaKey appends the key of a replica in the server index.
func AppendReplicaKey(b []byte, server dfs.ServerID, id dfs.ChunkID) []byte {
	return binary.BigEndian.AppendUint64(AppendID(b, KindReplica, uint64(server)), uint64(id))
}

// AppendXattrKey appends the key of an extended attribute.
func AppendXattrKey(b []byte, inode dfs.InodeID, name []byte) []byte {
	return append(AppendID(b, KindXattr, uint64(inode)), name...)
}

// AppendSessionKey appends the key of a session.
func AppendSessionKey(b []byte, id dfs.SessionID) []byte { return AppendID(b, KindSession, uint64(id)) }

// AppendReplyKey appends the key of the slot that caches the reply to a session's request.
func AppendReplyKey(b []byte, id dfs.SessionID, seq uint64) []byte {
	return binary.BigEndian.AppendUint16(AppendID(b, KindReply, uint64(id)), uint16(seq%dfs.ReplyWindow))
}

// AppendOrphanKey appends the key of an orphan's record.
func AppendOrphanKey(b []byte, id dfs.InodeID) []byte { return AppendID(b, KindOrphan, uint64(id)) }

// AppendGarbageKey appends the key of a chunk that the command with an index has deleted.
func AppendGarbageKey(b []byte, index dfs.Index, id dfs.ChunkID) []byte {
	return binary.BigEndian.AppendUint64(AppendID(b, KindGarbage, uint64(index)), uint64(id))
}

// AppendLocksKey appends the key of the locks on a file.
func AppendLocksKey(b []byte, inode dfs.InodeID) []byte { return AppendID(b, KindLocks, uint64(inode)) }

// AppendMarkKey appends the key of the mark that a session has locks on a file.
func AppendMarkKey(b []byte, id dfs.SessionID, inode dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64(AppendID(b, KindMark, uint64(id)), uint64(inode))
}

// AppendTruncationKey appends the key of an unfinished truncation.
func AppendTruncationKey(b []byte, index dfs.Index) []byte {
	return AppendID(b, KindTruncation, uint64(index))
}

// AppendSumsKey appends the key of a directory's sums.
func AppendSumsKey(b []byte, dir dfs.InodeID) []byte { return AppendID(b, KindSums, uint64(dir)) }

// AppendDirNameKey appends the key of a directory's own name.
func AppendDirNameKey(b []byte, dir dfs.InodeID) []byte { return AppendID(b, KindDirName, uint64(dir)) }

// AppendFurtherKey appends the key of the count of a file's further names in a directory.
func AppendFurtherKey(b []byte, file, dir dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64(AppendID(b, KindFurther, uint64(file)), uint64(dir))
}

// AppendSnapshotKey appends the key of a snapshot.
func AppendSnapshotKey(b []byte, s dfs.Index) []byte { return AppendID(b, KindSnapshot, uint64(s)) }

// AppendDeletedKey appends the key of a deleted snapshot that is not purged yet.
func AppendDeletedKey(b []byte, s dfs.Index) []byte { return AppendID(b, KindDeleted, uint64(s)) }

// AppendDirSnapsKey appends the key of a directory's list of snapshots and schedules.
func AppendDirSnapsKey(b []byte, dir dfs.InodeID) []byte {
	return AppendID(b, KindDirSnaps, uint64(dir))
}

// AppendOldKey appends the key of an old value. No name contains a zero byte, so old values sort by
// their keys first, and then by until.
func AppendOldKey(b, key []byte, until dfs.Index) []byte {
	return binary.BigEndian.AppendUint64(append(append(append(b, KindOld, '/'), key...), 0), uint64(until))
}

// SplitOldKey is the inverse of AppendOldKey.
func SplitOldKey(old []byte) (key []byte, until dfs.Index) {
	return old[PrefixLen : len(old)-9], dfs.Index(binary.BigEndian.Uint64(old[len(old)-8:]))
}

// AppendReferenceKey appends the key of a snapshot's reference to an old value.
func AppendReferenceKey(b []byte, s dfs.Index, old []byte) []byte {
	return append(AppendID(b, KindReference, uint64(s)), old...)
}

// InodeOfKey returns the inode to which an i/, d/, x/ or c/ key belongs.
func InodeOfKey(key []byte) dfs.InodeID { return dfs.InodeID(binary.BigEndian.Uint64(key[PrefixLen:])) }

// AppendQuotaKey appends the key of the mark that a directory has a quota.
func AppendQuotaKey(b []byte, dir dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64(append(b, KeyQuotas...), uint64(dir))
}

// AppendExpiryKey appends the key of a directory's expiry rule.
func AppendExpiryKey(b []byte, dir dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64(append(b, KeyExpiry...), uint64(dir))
}

// AppendPolicyKey appends the key of the mark that a directory has a storage policy.
func AppendPolicyKey(b []byte, dir dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64(append(b, KeyPolicies...), uint64(dir))
}

// AppendServerKey appends the key of a chunkserver's record.
func AppendServerKey(b []byte, id dfs.ServerID) []byte {
	return binary.BigEndian.AppendUint64(append(b, KeyServers...), uint64(id))
}

// AppendMasterKey appends the key of a master's record.
func AppendMasterKey(b []byte, id uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, KeyMasters...), id)
}

// IDAt reads the id that starts at an offset of a key.
func IDAt(key []byte, off int) (uint64, error) {
	if len(key) < off+8 {
		return 0, dfserr.Errorf(dfserr.ErrCorrupt, "key %q is too short", key)
	}
	return binary.BigEndian.Uint64(key[off:]), nil
}

// KeysOf returns the prefix of a user's keys.
func KeysOf(uid uint32) []byte { return binary.BigEndian.AppendUint32(bytes.Clone(KeyKeys), uid) }

// KeyKey returns the kv key for a key id, or nil if the id is malformed.
func KeyKey(id string) []byte {
	uid, ok := dfs.KeyUser(id)
	if !ok {
		return nil
	}
	return append(KeysOf(uid), id...)
}

// AppendMemberKey appends the key of a member's record.
func AppendMemberKey(b []byte, role, name string) []byte {
	return slices.Concat(b, KeyMembers, []byte(role), []byte{'/'}, []byte(name))
}
