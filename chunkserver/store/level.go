package store

import "dfs/internal/dfs"

// A release without erasure coding takes the fragments of a stripe for replicas, and deletes some
// as surplus. The layout version keeps its chunkservers from a disk, and MasterLevel its masters.

// MasterLevel returns the apply level that a master must support to manage the store's data, or 0
// if any master can. It never waits for a disk.
func (s *Store) MasterLevel() uint32 {
	if s.hadFragments.Load() {
		return dfs.LevelPolicies
	}
	return 0
}

// admitFragments must precede the creation of a fragment on the disk.
func (d *disk) admitFragments() error {
	d.s.hadFragments.Store(true)
	return d.requireLayout(fragmentsLayout)
}

// findFragments calls admitFragments for the disks that have had any, because release 0.5.0 did
// not. It runs while the store opens. A disk that cannot be written must still be read.
func (s *Store) findFragments() {
	found := map[*disk]bool{}
	for id, r := range s.replicas {
		if id.IsStripe() {
			found[r.disk] = true
		}
	}
	for _, d := range s.disks {
		if !found[d] && d.layout != fragmentsLayout { // A later layout does not imply fragments.
			continue
		}
		d.call(func() {
			if err := d.admitFragments(); err != nil {
				s.logger.Warn("cannot raise the layout version of a disk with fragments", "disk", d.Name, "error", err)
			}
		})
	}
}
