// Package accessrecord keeps a record of who has access to the cluster on the chunkservers, so that
// a restore from an older backup undoes no expulsion or revocation (docs/design/security.md).
// Package rebuild applies the record to a backup.
//
// # Invariants
//
//   - A record is derived from the state at one index, and adds nothing to that state.
//   - It lists the keys and tokens that exist, not those that have ended. What it leaves out is
//     lost in a restore, so an incomplete record errs on the safe side.
//   - Every command that takes access away is followed by a record with at least its index.
//
// Publisher.mu is a leaf. The caller owns the goroutine that runs Run, which joins those that call
// the chunkservers.
package accessrecord
