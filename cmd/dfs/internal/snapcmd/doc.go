// Package snapcmd implements the commands about snapshots: `dfs snapshot`, `dfs undelete`, and
// their counterparts in HDFS's syntax. The ordinary file commands read snapshots, and package
// transfer copies them. The master decides who may do what, and the SDK does the restoring.
//
// The package has no locks or goroutines. It is implementation of the dfs command, and has no
// stable API.
package snapcmd
