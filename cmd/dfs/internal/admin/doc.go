// Package admin has the verbs that inspect and administer a running cluster: those of `dfs admin`
// and `dfs key`, and fsck, fileinfo, current and web. They ask the master and print its answer; the
// master decides what is allowed.
//
// The package is implementation of the dfs command, and has no stable API.
package admin
