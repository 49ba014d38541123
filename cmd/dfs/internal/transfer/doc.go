// Package transfer copies file contents to, from and within a cluster: put, get, cp,
// moveFromLocal, append, getmerge and cat. Package synccmd builds sync on its Job, which copies a
// Source to a DestEntry on either side.
//
// A file that a Job writes gets its final name only when it is complete, and is never more readable
// than its source. moveFromLocal removes a
// source only after its copy is on stable storage.
//
// One goroutine walks the source and creates directories, a bounded group copies the files, and
// others report progress. The verb joins them all before it returns. No two of its mutexes are held
// together.
//
// The package is implementation of the dfs command, and has no stable API.
package transfer
