// Package restore takes stock: it lets all chunkservers of a cluster say what they have, and makes
// of a backup of the master the state to go on from (docs/adr/0037-backup-and-restore.md).
//
// A Stock speaks to chunkservers as a master does, but grants nothing and changes nothing: until
// the state is made, the restore can be given up. What the new state is, package fsm decides.
package restore
