// Package mountguard runs a mount as two processes, so that the one that does the work can be
// replaced (docs/design/mount-restart.md). The guard is the parent. It holds the kernel's
// connection and the state file, and starts a worker, which answers the kernel's requests. While no
// worker runs, those requests wait in the kernel. The package knows neither FUSE nor the cluster.
//
// [Run] is the guard, [Worker] is the worker's side, and [Restart] and [Config.TakeOver] address a
// running guard from outside. A guard may have a spare, which becomes the guard when that is
// stopped or killed.
//
// At most one worker uses the connection and the state file at a time. The guard waits for a
// worker's exit before it starts the next, and each worker also holds a lock on the state file,
// which covers a guard that dies during a takeover.
//
// A guard stays at its release while its workers are upgraded. Messages may therefore gain fields
// and kinds, but none may change its meaning, and both sides ignore what they do not know.
//
// Goroutines: one loop owns all of a guard's state. Each link has a goroutine that receives, each
// worker one that waits for its exit, and each control socket one that accepts and one per caller.
package mountguard
