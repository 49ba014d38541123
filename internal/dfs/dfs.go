// Package dfs defines the project's shared vocabulary: typed identifiers, sizes, limits, and the
// rules for names and paths. It does no I/O and holds no state, and all its functions are safe for
// concurrent use.
//
// The words are those of docs/glossary.md. An identifier type exists for each idea so that the
// compiler keeps them apart; zero is never a valid identifier.
package dfs

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"time"
)

// InodeID names an inode. Ids are allocated by the master's state machine and never reused; the
// high 16 bits are a shard number (0 today).
type InodeID uint64

// RootInode is the inode of "/".
const RootInode InodeID = 1

// ChunkID names a chunk. Ids are allocated by the master's state machine and never reused.
type ChunkID uint64

// String returns the fixed-width hexadecimal form used in file names, logs and command output.
func (c ChunkID) String() string { return fmt.Sprintf("%016x", uint64(c)) }

// ParseChunkID reads the form that String prints.
func ParseChunkID(s string) (ChunkID, error) {
	if len(s) != 16 {
		return 0, fmt.Errorf("chunk id %q: expected 16 hexadecimal digits", s)
	}
	n, err := strconv.ParseUint(s, 16, 64)
	if err != nil {
		return 0, fmt.Errorf("chunk id %q: expected 16 hexadecimal digits", s)
	}
	return ChunkID(n), nil
}

// ServerID names a chunkserver. It is chosen at random when a chunkserver's first data directory is
// formatted and stays with the data.
type ServerID uint64

// String returns the fixed-width hexadecimal form.
func (s ServerID) String() string { return fmt.Sprintf("%016x", uint64(s)) }

// NoServer returns the id that a stripe lists for a fragment whose server a restore could not tell.
// No chunkserver has that id, so the fragment counts as lost until it is rebuilt.
func NoServer(fragment int) ServerID { return firstNoServer + ServerID(fragment) }

// IsNoServer reports whether an id is a result of NoServer.
func IsNoServer(id ServerID) bool { return id >= firstNoServer }

const firstNoServer ServerID = 1<<64 - 1<<8

// ParseServerID reads the form that String prints.
func ParseServerID(text string) (ServerID, error) {
	n, err := strconv.ParseUint(text, 16, 64)
	if err != nil || n == 0 || ServerID(n).String() != text {
		return 0, fmt.Errorf("chunkserver id %.100q: expected 16 hexadecimal digits", text)
	}
	return ServerID(n), nil
}

// ClusterID names a cluster; it is chosen at random when the first master is formatted. Every data
// directory and every connection carries it, so that nodes of two clusters never mix.
type ClusterID uint64

// String returns the fixed-width hexadecimal form.
func (c ClusterID) String() string { return fmt.Sprintf("%016x", uint64(c)) }

// SessionID names a client's session at the master.
type SessionID uint64

// Index is an index in the master's Raft log; it versions all metadata.
type Index uint64

// Version is a chunk's configuration number: the Raft index of the commit that made the
// configuration.
type Version uint64

// Seq is the order of a mutation within a chunk. It keeps growing across versions; (Version, Seq)
// is to a chunk what (term, index) is to Raft.
type Seq uint64

// Sizes, in bytes unless said otherwise.
const (
	KiB = 1 << 10
	MiB = 1 << 20
	GiB = 1 << 30

	// BlockSize is the checksum unit inside a chunk. Blocks are aligned to chunk offset 0.
	BlockSize = 4 * KiB
	// FrameSize is the largest payload of one data frame on the wire and of one record in a replica
	// log.
	FrameSize = 1 * MiB
	// WriterWindowBytes bounds the payload that a writer has outstanding on an ordinary stream.
	WriterWindowBytes = 8 * MiB
	// PrefetchSize is the longest range that a scan asks one chunkserver to cache.
	PrefetchSize = 16 * MiB
	// WriteStep is how far a writer near a quota may get ahead of the file's recorded length. It is
	// at least a frame, because clients do not split frames.
	WriteStep = 2 * FrameSize
	// MaxPlan is the longest range that one read plan covers.
	MaxPlan = 8 * MiB
	// MaxDigest is the longest range that one Digest RPC hashes.
	MaxDigest = 8 * MiB

	// MinChunkSize, MaxChunkSize and DefaultChunkSize bound a file's chunk size, a power of two.
	MinChunkSize     = 1 * MiB
	MaxChunkSize     = 1 * GiB
	DefaultChunkSize = 64 * MiB

	// SmallMax is the largest new file whose writes may return before it has a chunk. It also
	// bounds the file data in intents that masters of earlier releases have stored.
	SmallMax = 64 * KiB
	// InlineMax is the largest file whose bytes live in its inode.
	InlineMax = 4 * KiB

	// PrefetchMax bounds the further files or chunks that one call to the leader looks up, and
	// PrefetchBytes the size of their answers.
	PrefetchMax   = 64
	PrefetchBytes = 512 * KiB

	// InodeSpan is how many inode numbers a session reserves at a time, for files that it creates
	// in write-back mode.
	InodeSpan = 4096
	// WriteBackDepth is how deeply a session may nest write-back directories that the master does
	// not know yet.
	WriteBackDepth = 16
	// MaxOpen is how many handles a session may have.
	MaxOpen = 1 << 19
	// FilesAsked is the most files for which a session may ask in one call whether other sessions
	// use them.
	FilesAsked = 1024
	// LeasesPerCall is the most write leases for which a chunkserver may ask in one call.
	LeasesPerCall = 256

	// MaxFileLength is the largest length of a file: 2^60 bytes.
	MaxFileLength = int64(1) << 60

	// DefaultReplication and MaxReplication are replicas per chunk.
	DefaultReplication = 3
	MaxReplication     = 16
	// DefaultMinReplicas is the fewest replicas that may acknowledge a write of a file with
	// replication 3 or more; see MinReplicas.
	DefaultMinReplicas = 2

	// NameMax and PathMax bound one name and one path, in bytes; SymlinkMax bounds a link's target.
	NameMax    = 255
	PathMax    = 4096
	SymlinkMax = 4095
	// SymlinkDepth is how many symbolic links one path may pass through.
	SymlinkDepth = 40
	// InodeLimit is far above the cluster's inode numbers. A restore makes them jump to 2^17 for
	// each second since 2020, which stays below 2^51 for five centuries.
	InodeLimit = 1 << 52
	// LinkMax is the largest number of hard links to one inode.
	LinkMax = 65_000

	// XattrNameMax, XattrValueMax and XattrTotalMax bound extended attributes as Linux does.
	XattrNameMax  = 255
	XattrValueMax = 64 * KiB
	XattrTotalMax = 256 * KiB

	// MaxEntrySize is the largest Raft log entry.
	MaxEntrySize = 1 * MiB
	// CacheTrust is how long a client trusts its cache leases. It counts from when the client sent
	// the last keep-alive message that was answered.
	CacheTrust = 2 * time.Second
	// CacheWait is how long after receiving that message the master assumes that the client still
	// trusts them. The difference from CacheTrust allows for clock drift.
	CacheWait = 2800 * time.Millisecond
	// CacheRenew is how often a client that uses its cache sends keep-alive messages.
	CacheRenew = 500 * time.Millisecond
	// SlowCacheRenew replaces CacheRenew while the leader has more than ManySessions.
	SlowCacheRenew = 2 * CacheRenew
	ManySessions   = 2000
	// SnapshotTrust is how long a client assumes that a snapshot still exists under the same name,
	// from when it sent the request that showed this. SnapshotWait is how long the master assumes
	// that it does, which allows for clock drift and a kernel's cache.
	SnapshotTrust = time.Second
	SnapshotWait  = 1400 * time.Millisecond
	// NameValid is how long a kernel may cache the dentry of a directory.
	NameValid = time.Second
	// NameKept is how long the client and the master assume that the kernel still has that dentry.
	// It is longer because the kernel starts counting only when the requesting thread runs again.
	NameKept = 3 * time.Second
	// ReplyWindow is how many replies the masters remember for each session. The numbers of its
	// outstanding mutations must differ modulo ReplyWindow.
	ReplyWindow = 1024
	// MaxBatchedMutations is how many mutations one batched frame may carry. MaxBatchedPayload is
	// the largest payload of a mutation that is batched.
	MaxBatchedMutations = 64
	MaxBatchedPayload   = 16 * KiB
	// WriterWindow is how many writes one writer may have outstanding on one chunk: replicas
	// remember that many request ids per writer to recognise duplicates.
	WriterWindow = 256
)

// MinReplicas returns how many replicas must hold a write before it is acknowledged, given the
// file's replication and the cluster's minReplicas setting. The result is at least one and
// otherwise never exceeds replication.
func MinReplicas(replication, minReplicas int) int {
	return max(1, min(replication, minReplicas))
}

// ValidChunkSize reports whether n may be a file's chunk size.
func ValidChunkSize(n int64) bool {
	return n >= MinChunkSize && n <= MaxChunkSize && n&(n-1) == 0
}

// Range is a span of bytes of a file or of a chunk: Off is inclusive and counted from its start,
// Len is in bytes.
type Range struct {
	Off, Len int64
}

// End returns the first offset after the range.
func (r Range) End() int64 { return r.Off + r.Len }

// CheckRange reports whether [off, off+length) is a legal span of a file of at most limit bytes:
// neither number negative, and the end, computed without overflow, not beyond limit.
func CheckRange(off, length, limit int64) bool {
	return off >= 0 && length >= 0 && off <= limit && length <= limit-off
}

// UnixNano is t.UnixNano(), but clamps times before 1677 or after 2262 to the range of int64.
func UnixNano(t time.Time) int64 {
	switch first, last := time.Unix(0, math.MinInt64), time.Unix(0, math.MaxInt64); {
	case t.Before(first):
		return math.MinInt64
	case t.After(last):
		return math.MaxInt64
	}
	return t.UnixNano()
}

// Recast converts a list of ids to another id type, for example to or from a protobuf field.
func Recast[To, From ~uint64](list []From) []To {
	out := make([]To, len(list))
	for i, id := range list {
		out[i] = To(id)
	}
	return out
}

// Limits of batches and watches.
const (
	BatchMax   = 256                    // changes in a batch, and also conditions
	BatchBytes = MaxEntrySize - 128*KiB // total size of a batch
	// BatchRewrites is how many bytes of new and existing inline data and extended attributes a
	// batch can touch, counted as client.MaxBatchRewrites says. Their new and old values must fit
	// into one transaction.
	BatchRewrites = 384 * KiB
	WatchMax      = 10_000 // entries in a watched directory
)

// LevelFloor is the apply level (docs/design/metadata.md) of release 0.8.0. No cluster serves below
// it, and clients rely on all the features up to it. Only stored states and logs have a lower one.
const LevelFloor = 29

// LevelPolicies is the apply level that added storage policies, classes and erasure coding.
const LevelPolicies = 20

// MaxMemberName is the length of a member's longest name, in bytes. With a role it has to fit into
// a label of a DNS name.
const MaxMemberName = 48

// UploadsPrefix begins the names of the directories in which S3 gateways keep multipart uploads.
const UploadsPrefix = ".s3-uploads"

// RandomID returns a random non-zero id, for a handle, a lock owner or an entry in a wait queue.
func RandomID() uint64 { return 1 + rand.Uint64N(1<<64-1) }
