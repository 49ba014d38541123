// Package meta answers the calls of the file system: sessions, names, attributes, the locations and
// lengths of files, and locks. Service has one method for each. It is implementation.
//
// A handler gets a request that package callauth has accepted. It checks limits (limits.go), and
// then proposes a command or reads the state. It recalls the write delegation on a file before it
// reveals the file's length or chunks (delegation.go). Its caller recalls the directory delegations
// that it ran into (dir_delegation.go), and holds the reply until no client's cache can contradict
// it (replies.go).
//
// # Locks and goroutines
//
// A call that moves a file's end holds the file's lock (fileEnds.locks) across proposals and calls
// to chunkservers. fileEnds.mu, openTails.mu, tailFates.mu, watchers.mu, flushers.mu and the
// locks of packages session, coherence and term come below it, and are never held while blocking.
//
// Start runs the loops with Term.Go. A keep-alive stream joins the goroutines that send on it
// before it returns.
package meta
