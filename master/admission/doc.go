// Package admission bounds the concurrent calls of each member. It is implementation and may
// change.
//
// Each member has a number of slots, and a call occupies one until it is answered. The excess calls
// of a busy member wait on its own connection, so it cannot starve the others. A call that takes
// very long is waiting for something, possibly another call, so it gives up its slot and continues.
//
// Limiter.mu is a leaf. Apart from one timer per call, the package starts no goroutines.
package admission
