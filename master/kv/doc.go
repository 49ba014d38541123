// Package kv stores the master's materialised metadata in Badger, in managed mode, with the Raft
// index as the commit timestamp. It is part of the master's implementation.
//
// The Raft log is authoritative, and this store is a cache of it that can be rebuilt. It therefore
// gives only two guarantees: a read returns what was stored or an error, and the store never claims
// to have applied an entry of which it has lost a part. Only data at or below the index that SyncTo
// returned is guaranteed to survive a power loss.
//
// # Writing
//
// Only the state machine's goroutine writes: Begin(index), reads and changes, Commit, Begin(next
// index), and so on, then Flush at the end of the batch. A batch is one Badger transaction at its
// last index, or several if it is large, so a key that many indexes change, such as the counters,
// is hashed and written once. The transaction also holds the applied record: the previous
// transaction's index, the running state hash, the number of keys, and the discard floor. Until
// Flush, the batch's changes live in overlays that only the writer reads. Readers see a whole batch
// atomically after its Flush, and never the state at an index within a batch. A crash loses whole
// batches, the newest first.
//
// # Integrity
//
// Every value is stored in an envelope {format, CRC32C over key and value}, so a value that is
// damaged or appears under another key reads as dfserr.ErrCorrupt. Open verifies the checksums of
// all tables before Badger sees them (verifyTables explains why Badger cannot do that). Later, a
// read fails at a damaged block (badblocks.go), the tables' indexes are read from verified copies
// (indexes.go), and [DB.Scrub] finds the damage that reads miss. The first ErrCorrupt or failed
// write poisons the DB: Options.OnFail is called once, every later call returns that error, and the
// process is expected to stop.
//
// Badger ignores the error when a compaction cannot write a table, and loses its keys. A watcher
// notices that when the compaction ends, and poisons the DB (compactions.go). The file STATUS
// records damage and suspicion for the next Open (status.go).
//
// The state hash is the lane-wise sum of SHA-256 (truncated to 128 bits) over all (key, value)
// pairs. It does not depend on order, so it is maintained incrementally, is equal on all masters at
// the same index, and can be recomputed by a scan (VerifyHash).
//
// # Opening
//
// After a power loss or a bit flip in its write-ahead file, Badger may silently lose its newest
// transactions. It may even leave a hole, if the files of two memtables reached the disk in the
// wrong order. Open detects both: each applied record names its predecessor, and Open follows that
// chain from the newest record back to the last synced index (file SYNCED), or compares with the
// record of a clean Close (file CLEAN). If the check fails, Open returns dfserr.ErrCorrupt; the
// master then calls Discard and rebuilds the state from a state stream and the log (package
// raftlog). Losing only the newest unsynced transactions is harmless: the log is replayed from
// Applied.
//
// # Files
//
// dir/CURRENT names the live generation. dir/gen-…/ is a Badger directory that also holds SYNCED,
// CLEAN, STATUS and SIZE. Installing a state stream or renewing the state bulk-loads a new
// generation (load.go), verifies it, and replaces CURRENT by a rename. Open views keep using the
// old generation, which is removed after the last of them closes. See docs/format/metadata.md.
//
// # History
//
// Versions above the discard floor are kept, so ReadAt accepts any index at or above the floor that
// Applied has returned. SetDiscard raises the floor and Pin holds it. Badger drops older versions
// late, and in its last level hardly ever. When history outweighs the live state, [DB.RenewLoop]
// therefore starts a renewal: a full compaction that copies the state into a new generation
// (docs/design/metadata.md). After it, only pinned indexes are readable below the floor.
// NumVersionsToKeep is 1 because Badger counts only versions at or below the discard timestamp:
// compaction keeps all above it, and below it only those visible at the floor. Values never exceed
// the value threshold (1 MiB), so all data is in the LSM tree and the value log needs no garbage
// collection. Between renewals, scans seek past the runs of tombstones that earlier scans have
// found (gaps.go).
//
// # Concurrency
//
// Begin, Txn and Flush belong to one goroutine. Everything else is safe for concurrent use. The
// lock order is DB.installMu, DB.batchMu, DB.mu; gapIndex.mu, checkRequests.mu and indexCopies.mu
// are leaves, and watcher.mu comes before status.mu and watcher.reserveMu. No disk I/O happens
// under mu, and no user callback runs under it. The writer holds batchMu from Begin to Flush. The
// renewal, check and scrub loops run on the caller's goroutines. Each generation has one that
// follows its flushes (flushes.go). Close waits for those and for Badger's.
package kv
