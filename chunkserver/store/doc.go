// Package store keeps a chunkserver's replicas on its disks, as one append-only log per replica
// (docs/format/replica-log.md has the format and the recovery rules). It verifies and stores the
// checksums that the writing clients computed. It knows nothing of leases, chains or the network.
// It is an implementation package, except for the types that package chunkserver exposes.
//
// Invariants:
//   - A log only grows: acknowledged data is never overwritten in place. A footer or preallocated
//     zeros (prealloc.go) may follow it in the file, but are not part of it. Compactions, whole
//     copies and drafts replace a log by a temporary file, fsync, rename, and fsync of the
//     directory.
//   - The mutations in a log have consecutive seqs and non-decreasing versions. A replica's version
//     never decreases, even across compactions, copies and process kills.
//   - After Sync returns nil, the data survives any crash, or the replica reports that it is
//     corrupt. Recovery truncates a log only after the point up to which it is known to have been
//     durable.
//   - If the server's disks hold several logs of a chunk, the newest wins (move.go).
//   - A read returns the bytes as they were appended, or ErrCorrupt: the store verifies every byte
//     that it reads from a disk.
//   - A read as of a snapshot returns the result of exactly the mutations before the snapshot, or
//     an error. Compactions, repairs and whole copies keep the states that have a pin (pins.go).
//
// Failure model: a disk may fail any operation, lose unsynced data in a power failure, and return
// wrong bytes later. The first failed write or sync marks the disk as failed. It then accepts no
// writes, but the store still tries reads. A marker file keeps it failed across restarts, until
// an operator removes it. A full disk is not a failure: it refuses new data (ErrNoSpace), and all
// else continues.
//
// Concurrency: all exported types except LogReader, Receiver and Draft are safe for concurrent use.
// A replica has one writer at a time and any number of readers, which the writer's disk I/O never
// blocks. Logs are opened on first use; beyond Options.MaxOpen the least recently used are closed.
// A Store starts goroutines to compact logs, to close logs before it reaches that limit, to probe
// disks, and for calls that may hang (detached.go). They end when their work is done, and Close and
// Kill wait for them. The lock order is documented on openLog and packs. Work that visits all
// replicas holds the store's lock only for short pieces (scan.go).
package store
