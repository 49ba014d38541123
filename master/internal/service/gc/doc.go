// Package gc frees deleted files and trees (orphans), and what deleted snapshots kept, in the
// background, in commands small enough not to delay others. Package replicas deletes their chunks
// afterwards. It is implementation.
//
// An inode is freed only while it is claimed in the session table, so that no session has it open
// or can open it.
//
// The package has no locks. Collector.Run joins the one goroutine that prefetches for it.
package gc
