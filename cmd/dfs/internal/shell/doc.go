// Package shell runs verbs, the commands with Hadoop-style options. Run parses a command line,
// connects to the cluster, calls the verb with a Shell, and returns the exit status. A Shell
// expands operands, walks trees and prints results and failures. The verbs themselves are in
// packages fscmd, transfer, snapcmd and admin.
//
// A failed operand is reported and the verb continues; the exit status is then 1. Work below a
// directory addresses it by its inode (Shell.PinnedContext), so that a concurrent rename or
// symbolic link cannot redirect it.
//
// Shell.mu is the only lock, and orders the output of a verb's goroutines. Shell.Each joins the
// goroutines that it starts.
//
// The package is implementation of the dfs command, and has no stable API.
package shell
