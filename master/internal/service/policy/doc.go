// Package policy is the leader's service for storage policies (docs/admin/storage-policies.md,
// docs/design/repair.md#storage-policies). It answers the calls about them, and makes idle files
// follow them. The state machine applies a policy to new files and chunks.
//
// The walker counts the files of each tree, a page at a time, and queues the chunks that need work.
// Workers take chunks from the queues, and decide again from the present state, so an outdated page
// can only make a count wrong. Nothing is stored, so a new leader counts every tree again.
//
// # Locks and goroutines
//
// Start runs the walker, one worker that changes classes, and one for each conversion. The
// mutexes of the walker, the queues, the workers, their rate and the setbacks are leaves.
package policy
