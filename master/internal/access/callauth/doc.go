// Package callauth decides what a member may ask of the master (docs/design/security.md):
// for which sessions, users and inodes, and in which subtree. It is implementation.
//
// Authorize checks a request before its handler runs, and AddPermits adds permits to the reply
// afterwards, so handlers need to know neither. Package auth has checked the sender's role before,
// and package namespace checks the POSIX permissions of the resulting user. Only a provisioner's
// right to a directory is checked later, by the handler that has resolved it (Provisions).
//
// The package has no locks and starts no goroutines.
package callauth
