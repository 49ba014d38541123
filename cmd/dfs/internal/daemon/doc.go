// Package daemon runs a master, a chunkserver or a gateway in this process: it constructs the
// Server from its settings, starts it, serves its metrics, and closes it. It also has `dfs config`.
//
// A chunkserver has a goroutine that renews its certificate, and each HTTP endpoint one that serves
// it. Both end when their owner is closed. The goroutines that tune the Go runtime are not joined.
// The only lock guards the connection counts of an endpoint.
//
// The package is implementation of the dfs command, and has no stable API.
package daemon
