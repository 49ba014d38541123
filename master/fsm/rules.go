package fsm

import (
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/locks"
)

// What apply decides by, besides the limits of packages dfs, chunks and locks. A command in the log
// must do the same whenever it is applied: none of this may change but above a new level
// (docs/adr/0035-apply-level.md). TestRules and TestLogs hold it.

// Bounds of one command. kv bounds a transaction (about 1.8 MiB); these, with chunks.MaxPerCommand
// and what a request may hold, keep every command well below.
const (
	defaultReclaim   = 256     // values
	maxReclaimNames  = 256     // per directory
	maxReclaimBytes  = 1 << 20 // written by one ReclaimCommand, by weight: unlinking rewrites an inode with its inline data
	maxReclaimKeys   = 4096    // that one ReclaimCommand changes, from level 1 on, besides those of the last value
	keysOfChunk      = 3       // that the deletion of one chunk changes
	reclaimedName    = 1024    // bytes that taking one name out of a removed directory writes, besides the inline data and link target of its inode
	reclaimedChunk   = 640     // bytes that the deletion of one chunk writes
	reclaimedXattr   = 512     // bytes that the deletion of one extended attribute writes
	maxUnlockBytes   = 1 << 19 // written by one EndSessionCommand for the locks of others that stay, by weight; one file may come on top
	maxSettingsBytes = 1 << 16 // of a SettingsCommand
	maxItems         = 4096    // inodes of a ReclaimCommand, items of a GarbageDoneCommand
)

// weight is what a change counts for where a command is bounded by the bytes that it writes.
func weight(key []byte, value any) int64 {
	n := int64(176 + len(key))
	switch v := value.(type) {
	case *namespace.Inode:
		n += 256 + int64(len(v.Target)+len(v.Inline)+len(v.ACL)+len(v.DefaultACL))
	case *chunks.Record:
		n += 144 + int64(8*len(v.Replicas)+len(v.Seed))
	case *locks.Record:
		n += 64 * int64(1+len(v.Flock)+len(v.Posix))
	case nil:
	default:
		n += 96
	}
	return n
}

// isCacheable reports whether the reply to a command that has failed is kept: not when the client
// sends the same request again. A new sentinel gets its place here.
func isCacheable(err error) bool {
	switch dfserr.Sentinel(err) {
	case dfserr.ErrStaleVersion, dfserr.ErrNotPrimary, dfserr.ErrLeaseExpired, dfserr.ErrChunkFull, dfserr.ErrNotTail, dfserr.ErrInlineMoved,
		dfserr.ErrNotLeader, dfserr.ErrSafeMode, dfserr.ErrLeaseHeld, dfserr.ErrBusy, dfserr.ErrNamesHeld, dfserr.ErrRefused, dfserr.ErrUnavailable,
		dfserr.ErrTooFewReplicas, dfserr.ErrNoReplica, dfserr.ErrDiskFailed, dfserr.ErrCorrupt, dfserr.ErrNoPermit:
		return false
	}
	return true
}
