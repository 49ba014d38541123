// Package backup stores a master's state in a single file (docs/format/backup.md). Write produces a
// backup and Open verifies one. Put gives a backup its final name only when it is complete and
// durable. A Keeper manages a directory of periodic backups, and a Source fetches one from a
// running master. WriteFor encrypts a backup, and Decrypt undoes that.
//
// The package treats the state as an opaque stream that package kv writes, and does not restore it.
// It is implementation.
package backup
