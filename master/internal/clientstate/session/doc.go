// Package session holds the leader's soft state about sessions: deadlines, open handles and sole
// writers. It neither reads nor changes the replicated state. It is implementation.
//
// The table arbitrates between handlers and background work. An orphan is either open or claimed
// for reclaiming, and a file's tail is either in use or being finalized, never both.
//
// Table.mu is a leaf and is never held while blocking. The package starts no goroutines.
package session
