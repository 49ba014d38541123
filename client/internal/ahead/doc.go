// Package ahead prefetches for a caching client: listings of directories that a tree walk is about
// to reach or in which lookups miss, and the bytes of small files that are about to be read or were
// just created. The package is implementation.
//
// It only predicts. The leases of package metacache decide what may be cached and for how long, and
// the client does the fetching, in one goroutine per prefetch. All types are safe for concurrent
// use. Neighbours.mu comes before Contents.mu, and the client's cache lookups are called under
// either.
package ahead
