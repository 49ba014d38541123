// Package kcache tracks what the kernel has cached of a mount, so that the mount can invalidate it
// in time and bound its size: attributes (AttrTracker), names of directories (NameTracker), their
// dentries (Dentries), and file pages (Pages). It is part of the implementation of fusefs. It sends
// no replies; it reaches the kernel and the cluster only through functions that the mount passes.
//
// The main invariant is that the mount records a grant before it sends the reply, so that a later
// recall finds the record and invalidates the kernel's copy.
//
// All types are safe for concurrent use. Lock order: NameTracker.mu and Dentries.mu come before
// attrShard.mu. The package starts no goroutines; the mount runs Evictor.Run in one.
package kcache
