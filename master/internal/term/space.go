package term

import "dfs/internal/dfserr"

// Free space for the metadata on the masters' disks. A master whose disk is nearly full leads only
// while no other can, and stops before the disk is full. The others continue. If a majority is
// nearly full, the metadata may not grow.

// DiskStatus is the result of the leader's last check of the masters' disks.
type DiskStatus struct {
	Successor string // another master that has free space and could lead
	Full      error  // why the metadata may not grow even if this disk has space
}

// CheckSpace returns nil if the metadata may grow.
func (t *Term) CheckSpace() error {
	if err := t.Space.Check(); err != nil {
		return t.unlessHandingOver(err)
	}
	if c := t.Disks.Load(); c != nil {
		return c.Full
	}
	return nil
}

// unlessHandingOver returns the error of this master's full disk. If another master can take over,
// it returns one after which clients retry.
func (t *Term) unlessHandingOver(full error) error {
	if c := t.Disks.Load(); c == nil && t.MultiMaster.Load() || c != nil && c.Successor != "" {
		return dfserr.Errorf(dfserr.ErrUnavailable, "master in %s is transferring leadership because its disk is nearly full", t.Dir)
	}
	return full
}
