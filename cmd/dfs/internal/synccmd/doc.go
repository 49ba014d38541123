// Package synccmd implements `dfs sync`, and the deletions with which a rollback begins. It walks
// two trees side by side and decides what to copy, rename and delete. Package transfer copies the
// files, and package deletecheck decides whether a run may delete.
//
// A bounded number of goroutines walk, and the verb joins them before it returns. The package's
// mutexes are leaves.
//
// The package is implementation of the dfs command, and has no stable API.
package synccmd
