// Package ahead has what a client that caches holds before it is asked for: listings of directories
// that a walk is about to come to, and the bytes of small files that are about to be read, or were
// just made.
//
// It only guesses. Whether something may be kept, and for how long, the leases say (package
// metacache); how it is fetched, the client does. All types are safe for concurrent use.
// Neighbours.mu comes before Contents.mu, and what the client gives them to look into its cache is
// called under either.
package ahead
