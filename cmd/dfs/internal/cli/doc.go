// Package cli is what every command of dfs shares: its view of the process (Env), exit statuses and
// error types, the formatting of output, and the choice of a cluster and a login.
//
// Commands read and write only through their Env, so that tests can run them in one process. A name
// from a cluster passes through Printable before it reaches a terminal. The package has no locks.
// Its only goroutine is the pending read of an InterruptibleReader, which is abandoned when the
// context ends.
//
// The package is implementation of the dfs command, and has no stable API.
package cli
