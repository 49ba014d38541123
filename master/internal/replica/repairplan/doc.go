// Package repairplan plans re-replication: the copies to make, the configurations to commit and the
// replicas to delete so that chunks have their wanted replicas. It moves no data itself. It is
// deterministic: the same observations in the same order give the same commands in the same order.
// The package is implementation.
//
// The caller scans the chunk records and calls Observe for each, with what it knows of the
// replicas. Observe keeps the most urgent tasks, at most Limits.Queue per class, so memory does not
// grow with the number of chunks. Next turns tasks into commands within the limits. A command names
// the record version that it was planned for, and the caller must check that the record still has
// that version.
//
// The classes, most urgent first, are: configurations with a replica known to be bad; chunks that
// lack replicas, fewest good ones first; chunks on draining servers; chunks that crowd a machine
// or a rack; moves to emptier servers, including the reuse of strays; moves into the chunk's class
// of servers; configurations with surplus replicas; deletions.
//
// A Sketch is a dry run. It shows whether the other servers have space for the replicas of a server
// to be drained (Replace), and which moves make the servers equally full (Rebalance).
//
// The tests check these invariants against a model:
//
//   - A configuration that has a good replica keeps one. Nothing is removed from a chunk without a
//     good replica, because its other replicas may be the only data left.
//   - A replica on a failed disk never counts as good, and is dropped only if a good one remains.
//   - A good, draining, away or dead replica is dropped only if the wanted number of good ones
//     remains.
//   - A stray is deleted only if the chunk has the wanted number of good replicas, and never if its
//     version is higher than the record's.
//
// A dead replica deliberately stays in the configuration until it is replaced. If its server
// returns and nothing was written meanwhile, it is good again without a copy. If a client needs to
// write, the write path drops it at once.
//
// A Planner has no lock, clock or goroutine, so calls must not overlap.
package repairplan
