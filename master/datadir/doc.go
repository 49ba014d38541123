// Package datadir owns the layout of a master's data directory (docs/format/master-directory.md):
// its lock, its identity and the record of the latest backup. Packages raftlog and kv own the
// subdirectories. It is implementation.
//
// One process at a time has a directory open, and each file is replaced atomically. Dir.marking,
// Dir.seeding and backups.mu are leaves. The package starts no goroutines.
package datadir
