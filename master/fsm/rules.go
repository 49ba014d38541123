package fsm

import (
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file holds the constants and functions on which the result of applying depends, in addition
// to the limits of packages dfs, chunks and locks. A command in the log must have the same effect
// whenever it is applied, so they may change only with a new apply level
// (docs/design/metadata.md). TestRules and TestLogs enforce that.

// Limits on one command. kv limits a transaction to about 1.8 MiB. These limits, with
// chunks.MaxPerCommand and the limits on requests, keep every command well below that.
const (
	defaultReclaim   = 256     // values per ReclaimCommand at level 0
	maxReclaimNames  = 256     // per directory
	maxReclaimBytes  = 1 << 20 // weight written by one ReclaimCommand; unlinking rewrites an inode with its inline data
	maxReclaimKeys   = 4096    // keys that one ReclaimCommand changes from level 1 on, plus those of the last value
	keysOfChunk      = 3       // keys changed by deleting one chunk
	keysOfStripe     = 18      // further keys if it has a stripe: two records, and those in the server index
	reclaimedName    = 1024    // bytes written to unlink one name of a removed directory, plus its inline data and link target
	reclaimedChunk   = 640     // bytes written to delete one chunk
	reclaimedXattr   = 512     // bytes written to delete one extended attribute
	maxUnlockBytes   = 1 << 19 // weight of remaining locks that one EndSessionCommand rewrites; one file may exceed it
	maxSettingsBytes = 1 << 16 // size of a SettingsCommand
	maxItems         = 4096    // inodes in a ReclaimCommand, items in a GarbageDoneCommand
	maxIndexKeys     = 2048    // keys that one IndexChunksCommand adds, plus those of the last record
	maxDeletedChunks = 512     // chunks that one truncation deletes in one command, with their keys in the server index
	maxDeletedCoded  = 256     // the same while there are stripes
	maxKeptChunks    = 64      // the same while there are snapshots, which add old values and pins
	maxCountKeys     = 128     // keys that one CountNamesCommand changes, plus those of the last entry
	maxCountBytes    = 1 << 16 // the same as a weight
)

// Limits on the depth of a tree of sums. A change rewrites the sums of all its ancestors, and those
// of two such chains must fit into one command.
const (
	maxMovedDepth  = 2000 // a move that would exceed it is refused
	maxSummedDepth = 2500 // a directory that would exceed it is left out of its ancestors' sums
)

// A directory with less than this left of a quota is not delegated, because a quota cannot refuse
// changes that a client has acknowledged by itself.
const (
	delegationNames = 4096
	delegationSpace = 512 << 20
)

// trashNames is how far new directories in a trash may exceed a limit on names. A larger limit may
// be exceeded by its own size. Without a bound, a user could fill the masters with directories.
const trashNames = 100_000

// MaxSnapshots bounds the snapshots of one directory, and MaxSchedules its schedules.
const (
	MaxSnapshots = 1024
	MaxSchedules = 16
)

// Limits and defaults of mirrors.
const (
	maxMirrors        = 256     // in a cluster; the removal of a directory looks at each
	maxMirrorPlaces   = 1024    // directories with names of one file that are searched for a mirror
	maxLoginSnapshots = 2       // of a mirror login: that of the pair, and the target
	maxPausedBytes    = 1 << 20 // weight of the expiry rules that a promotion pauses; further ones only start their ages anew
	mirrorHours       = 24      // hourly snapshots that a new copy keeps
	mirrorDays        = 30      // daily ones
)

// Limits on the marks of unsynced files.
const (
	// MaxSynced bounds the files of a SyncedCommand plus their chunks.
	MaxSynced       = 1024
	maxMarkedChunks = 4096 // of one file; overwrites of further ones are not required
	maxSyncedPins   = 8    // a SyncedCommand does not rewrite a record with more pins
)

// maxHolderDirs is how many directories with names of one file are always searched for snapshots.
const maxHolderDirs = 64

// weight is the size of a change for the limits on the bytes that a command writes.
func weight(key []byte, value any) int64 {
	n := int64(176 + len(key))
	switch v := value.(type) {
	case *namespace.Inode:
		n += 256 + int64(len(v.Target)+len(v.Inline)+len(v.ACL)+len(v.DefaultACL))
		if v.Moves != nil {
			n += 32 * int64(len(v.Moves.Left))
		}
	case *chunks.Record:
		n += 144 + int64(8*len(v.Replicas)+len(v.Seed)+8*len(v.Pins)+len(v.PinReplication)+len(v.Class)) + codingWeight(v)
	case *dfsv1.AccessTimes:
		n += 9 * int64(len(v.GetAtNs()))
	case *dfsv1.OldValue:
		n += 96 + int64(len(v.GetValue()))
	case *dfsv1.SnapshotRecord:
		n += 96 + int64(len(v.GetName())+len(v.GetPurged()))
	case *dfsv1.UnsyncedFile:
		n += 96 * int64(1+len(v.GetChunks()))
	case *locks.Record:
		n += 64 * int64(1+len(v.Flock)+len(v.Posix))
	case nil:
	default:
		n += 96
	}
	return n
}

// codingWeight is the part of a record's weight that describes its stripe.
func codingWeight(r *chunks.Record) int64 {
	if r.Coded == nil {
		return 0
	}
	return 128 + int64(12*len(r.Coded.Servers))
}

// isCacheable reports whether the reply to a failed command goes into the reply cache. It does not
// if the client retries the same request after that error. Classify each new sentinel here.
func isCacheable(err error) bool {
	switch dfserr.Sentinel(err) {
	case dfserr.ErrStaleVersion, dfserr.ErrNotPrimary, dfserr.ErrLeaseExpired, dfserr.ErrChunkFull, dfserr.ErrNotTail, dfserr.ErrInlineMoved,
		dfserr.ErrNotLeader, dfserr.ErrSafeMode, dfserr.ErrLeaseHeld, dfserr.ErrBusy, dfserr.ErrNamesHeld, dfserr.ErrRefused, dfserr.ErrUnavailable,
		dfserr.ErrTooFewReplicas, dfserr.ErrNoReplica, dfserr.ErrDiskFailed, dfserr.ErrCorrupt, dfserr.ErrNoPermit, dfserr.ErrStateLost:
		return false
	}
	return true
}
