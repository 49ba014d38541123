// Package demo implements `dfs demo`. It starts a local cluster, kills servers while it writes, and
// verifies what it reads back. One goroutine watches the repair, and a bounded group verifies the
// files.
//
// The package is implementation of the dfs command, and has no stable API.
package demo
