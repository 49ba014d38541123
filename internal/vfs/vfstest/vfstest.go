// Package vfstest has the implementations of vfs.FS for tests: Mem (in memory), Crashable (in
// memory, can lose power), and Inject (a decorator that makes chosen operations fail or lie). One
// conformance suite runs on all of them and on the real disk. HardDisk counts reads and seeks.
//
// Crashable implements the worst case of real file systems, so code that survives it survives them.
// The package starts no goroutines.
package vfstest

import "golang.org/x/sys/unix"

// NoSpace is the error of a full disk, for use as a Fault's Err. Mem and Crashable return it when
// their capacity is used up. vfs.IsNoSpace is true of it.
var NoSpace error = unix.ENOSPC

// The other errors that the in-memory file systems share with real ones.
var (
	errIsDir    error = unix.EISDIR
	errNotDir   error = unix.ENOTDIR
	errNotEmpty error = unix.ENOTEMPTY
)
