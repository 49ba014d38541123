// Package setup has the commands that prepare a machine for a cluster: init, join, login, relocate,
// and the restore and salvage of a master. They write certificates, configuration files and data
// directories, and leave no server running. The package has no locks and starts no goroutines.
//
// The package is implementation of the dfs command, and has no stable API.
package setup
