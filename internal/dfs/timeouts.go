package dfs

import "time"

// How long a chunkserver that has stopped holds others up (docs/adr/0012-giving-up-replicas.md).
//
// A server that is killed on the master's host is known to be gone at once: connections to it are
// refused. One that is frozen, cut off, or killed on another host, for which a firewall may refuse,
// is known by nothing but its silence, and two things take their time, both counted from its last
// word at the latest:
//
//   - whoever waits for it finds out: he asks it after AskAfter, and complains to the master when
//     it has said nothing at all for SilentAfter more;
//   - the master lets its serving lease run out, for it may be serving reads for all that others
//     know: ServingLease and LeaseMargin.
//
// They run side by side, so a writer waits for the longer of the two, and TakeOver for what
// follows: a configuration without the server is committed, its primary gets the lease, prepares
// the others, and the write is sent again. WriterStall is the sum.
const (
	// AskAfter is how long an answer may take before the peer is asked whether it is there.
	AskAfter = 250 * time.Millisecond
	// SilentAfter is how long a peer may leave that question unanswered, and everything else,
	// before it is silent. One that usually takes long gets more (rpc.Vigil). It costs a writer
	// nothing to be that patient: the lease takes longer.
	SilentAfter = 1750 * time.Millisecond

	// ServingLease is for how long after it sent its last heartbeat a chunkserver may answer reads.
	ServingLease = 2 * time.Second
	// LeaseMargin is what the master adds to that, for clocks that run at different rates.
	LeaseMargin = ServingLease / 20
	// LongestServingLease is the longest serving lease that any release has given. A master waits
	// for it when it begins to lead: the one before may have been of another release.
	LongestServingLease = 3 * time.Second

	// TakeOver is for the rest, which takes some milliseconds on a machine that is not busy.
	TakeOver = 900 * time.Millisecond
	// WriterStall is for how long a frozen chunkserver may hold a writer up: 3 s.
	WriterStall = max(AskAfter+SilentAfter, ServingLease+LeaseMargin) + TakeOver

	// ReadAskAfter and ReadLateAfter are AskAfter and SilentAfter for reads that another replica
	// can answer as well: it is asked, too.
	ReadAskAfter  = 40 * time.Millisecond
	ReadLateAfter = 80 * time.Millisecond
	// ReaderStall is for how long a frozen chunkserver may hold up a reader of what is known to be
	// committed: the two, and what the other one takes.
	ReaderStall = ReadAskAfter + ReadLateAfter + 80*time.Millisecond
)
