// Package calllimit bounds the concurrent calls of each member. It is implementation.
//
// Each member has a number of slots, and a call occupies one until it is answered. The excess calls
// of a busy member wait on its own connection, so it cannot starve the others. A call gives up
// its slot before it waits for a chunkserver, a client or another call (async.OnWait), and also if
// it takes very long.
//
// Limiter.mu is a leaf. Apart from one timer per call, the package starts no goroutines.
package calllimit
