// Package raftlog is the master's replicated log: hashicorp/raft with our own log store, stable
// store and snapshot store. It is part of the master's implementation.
//
// One voter and several voters use the same code path. Node.Propose appends an entry and returns
// the state machine's result. Node.ReadBarrier returns an index that a linearizable read must
// include. The state machine keeps its state on disk (package kv), so Raft never restores it at
// startup, and replays only the entries that it has not applied.
//
// A snapshot, in this package, is always a Raft snapshot: a record of an index, whose contents are
// the state stream that package kv writes for it. The snapshots of directories do not occur here.
//
// # Failure model
//
// Disks may fail, flip bits or lose power, but they do not invent data with a valid checksum. The
// first write or sync error in the log, the stable store or a snapshot, or the first checksum
// mismatch, closes a latch (Node.Failed). From then on the node writes, applies, acknowledges and
// sends nothing. The process is expected to exit; only a restart, which recovers from the disk,
// resets the latch. While it is closed the stores give the Raft library harmless answers, because
// the library panics on some store errors and ignores others. Nothing that it then decides is
// visible from outside.
//
// # Log
//
// The log is a sequence of segment files of checksummed, chained records (docs/format/raft-log.md).
// One append is one write and one fsync, whatever the number of entries. Open reads and verifies
// the whole log. A bad record within the length that a later record marks as synced is corruption,
// and Open fails. Any other is the torn tail of an unacknowledged append, and is truncated. A bit
// flip in the very last append looks like a torn write. Open still detects it and fails if the node
// was shut down cleanly (clean-shutdown marker), or if the state machine is ahead of the log. We do
// not use raft-wal, because it truncates the log at the first bad frame header wherever that is,
// verifies nothing on reads, and does not wait for its goroutine.
//
// Each entry also has an envelope with its own CRC32C, which Propose adds and which is verified
// before apply. Damage in memory or in transit between masters therefore stops the master that sees
// it.
//
// # Snapshots and recovery
//
// A snapshot is O(1): State.SyncTo, then a record {index, term, configuration} on disk. The state
// at that index stays pinned in the state machine's store, and is streamed from there when a
// follower needs it. Raft then drops log entries up to the record at most. The newest
// TrailingEntries stay if there are followers. The follower loads the stream while it arrives, and
// does not store it (sink.go).
//
// In addition, when the log has grown by CheckpointBytes and by the size of the last checkpoint,
// the node streams the state into a checkpoint file, and keeps the log from that checkpoint on.
// There are thus always two ways to reach the current state: the store plus the entries after it,
// and the checkpoint plus the entries after it. If the store was lost or discarded, Open loads the
// checkpoint and replays the log. If neither the log nor a checkpoint reaches back far enough, Open
// fails with ErrCorrupt and says what is missing. Package master adds the remedy. A state
// rebuilt from a checkpoint has no history from before the checkpoint.
//
// # Reads
//
// ReadBarrier confirms that this node is the leader, in a term in which it has committed an entry,
// and waits until everything that was committed before the call has been applied. With several
// voters it checks with a quorum, normally by one heartbeat (nearest.go), and concurrent callers
// share one check. A sole voter needs no check: see soleVoter. A busy follower applies committed
// entries in batches (backlog.go), so its state lags by up to applyEvery.
//
// # Workarounds for the Raft library
//
// Only Raft's main loop changes the term: heartbeats are answered outside it without side effects
// (inbound.go). A follower commits only as far as a message proves that its log matches. We
// implement leadership transfer ourselves (transfer.go), do not pipeline entries, count a read
// barrier's acknowledgements ourselves (read.go), keep the log after a snapshot from the leader
// (cache.go), send entries while the leader syncs them (early.go), and let heartbeats decide when
// the transfer of a snapshot has failed (stream.go).
//
// # Goroutines and locks
//
// Open starts Raft's own goroutines, the forwarder of inbound requests, the proposer, the
// completer, the barrier loop, the leadership loop, the snapshot loop and the backlog's loop. A
// leader adds senders for the messages that Raft does not send itself, and each end of a snapshot's
// transfer has a goroutine too. Close waits for all of them. backlog.turn comes before all locks.
// segmentLog.writing comes before segmentLog.mu, and snapshotStore.finishing before
// snapshotStore.mu; segmentLog also reads the checkpoint index, which takes snapshotStore.mu, under
// its own locks. The other locks are leaves.
package raftlog
