package dfs

import "time"

// These timeouts bound how long a stopped chunkserver stalls its peers
// (docs/design/repair.md).
//
// The master detects at once that a server on its own host was killed, because connections to it
// are refused. Only silence reveals a server that is frozen, partitioned, or killed on another
// host, where a refusal might come from a firewall. Two delays then apply. Both start no later than
// the server's last message:
//
//   - A waiting peer pings the server after AskAfter, and reports it to the master if it stays
//     silent for another SilentAfter.
//   - The master waits ServingLease plus LeaseMargin for the serving lease to expire, because the
//     server may still be answering reads.
//
// The delays overlap, so a writer waits for the longer one, and then TakeOver for the recovery: the
// master commits a configuration without the server, the primary gets the lease and prepares the
// other replicas, and the client resends the write. WriterStall is the sum.
const (
	// AskAfter is how long a caller waits for a reply before it pings the peer.
	AskAfter = 250 * time.Millisecond
	// SilentAfter is how long a pinged peer may send nothing at all before it counts as stopped. A
	// peer that is usually slow gets longer (rpc.FailureDetector). This long timeout costs a writer
	// nothing, because the serving lease takes longer to expire.
	SilentAfter = 1750 * time.Millisecond

	// ServingLease is how long after sending its last heartbeat a chunkserver may answer reads.
	ServingLease = 2 * time.Second
	// LeaseMargin is the extra time that the master waits, to allow for clock drift.
	LeaseMargin = ServingLease / 20
	// LongestServingLease is the longest serving lease that any release has granted. A new leader
	// waits that long, because its predecessor may have run another release.
	LongestServingLease = 3 * time.Second

	// TakeOver is the allowance for recovery, which takes a few milliseconds on an idle machine.
	TakeOver = 900 * time.Millisecond
	// WriterStall is how long a frozen chunkserver may stall a writer: 3 s.
	WriterStall = max(AskAfter+SilentAfter, ServingLease+LeaseMargin) + TakeOver

	// ReadAskAfter and ReadLateAfter replace AskAfter and SilentAfter for reads that another
	// replica can serve. When they expire, the client also asks that replica.
	ReadAskAfter  = 40 * time.Millisecond
	ReadLateAfter = 80 * time.Millisecond
	// ReaderStall is how long a frozen chunkserver may stall a read of data that is known to be
	// committed: those two timeouts plus the other replica's latency.
	ReaderStall = ReadAskAfter + ReadLateAfter + 80*time.Millisecond
)

// MaxListing is for how long a chunkserver that lists its disks can postpone the repair of its
// chunks. The leader counts it between two registrations, because the server may keep crashing. The
// server counts it too, because a new leader would start again.
const MaxListing = 10 * time.Minute

// PingInterval is how often a chunkserver shows each master of a group that it reaches it.
const PingInterval = 4 * time.Second

// LossRefusal is how long a file that has lost writes cannot replace another one, if the caller has
// outlived the power failure. Its program may believe that the file is whole.
const LossRefusal = 10 * time.Minute

// The leader has the chunks of closed files synced in rounds (docs/design/power-failures.md).
const (
	SyncInterval   = 5 * time.Second // between the starts of two rounds
	SyncChunksTime = 4 * time.Second // a primary then answers with the chunks that are done
	MaxSyncChunks  = 1 << 14         // for one primary in one round
)
