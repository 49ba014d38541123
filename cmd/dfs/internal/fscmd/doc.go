// Package fscmd has the shell's verbs that list and change files: ls, find, rm, chmod and the like.
// verbs.go declares most of them, and each is implemented in the file of its name. Their output
// imitates HDFS.
//
// The walk of du and count reads directories concurrently, under one lock for the totals, and joins
// its goroutines.
//
// The package is implementation of the dfs command, and has no stable API.
package fscmd
