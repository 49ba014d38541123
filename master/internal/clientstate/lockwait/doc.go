// Package lockwait queues the clients that wait for file locks, detects deadlocks, and asks
// sessions whether they still hold their locks. It grants nothing: only commands in the Raft log do
// (package locks). It is implementation.
//
// Queues.mu is held while the state is read. Queries.mu is a leaf, and the two are never held
// together. The package starts no goroutines; its user calls Sweep.
package lockwait
