// Package restore takes the inventory for a restored master. It collects the replicas and access
// records of all chunkservers, and compares them with a backup (docs/design/metadata.md). Package
// rebuild builds the new state from the result. The package is implementation.
//
// Prepare puts a backup into a data directory, and Finish, at the next start, makes the first Raft
// log of it. Salvage makes a backup of a directory in which no master starts any more.
//
// An Inventory talks to chunkservers as a master does, but grants and changes nothing, so a restore
// can be abandoned until the new state is written. Inventory.mu is the only lock. Take joins the
// goroutines that it starts.
//
// What grows with the number of chunks in the backup is kept in a Scratch file. Only the chunks
// that were created after the backup are in memory, and the stripes that have changed since.
package restore
