// Package local runs whole clusters on one machine: `dfs local` as separate processes, and `dfs
// mini` inside this process.
//
// A command holds the file lock of a Cluster's directory while it changes the cluster. It
// identifies a process by more than its pid, so that it never signals a process that has reused the
// pid. One goroutine per started process waits for its exit.
//
// The package is implementation of the dfs command, and has no stable API.
package local
