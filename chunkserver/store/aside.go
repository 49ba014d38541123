package store

import (
	"slices"
	"time"

	"dfs/internal/dfs"
)

// A disk that hangs for long is set aside: the store reports it like a failed one, so that the
// leader replaces its replicas. Nothing else changes. Its logs stay listed, and a call that returns
// late ends as it would have. A replica that is still a member has therefore missed no write.

// AsideAfter is how long a disk may complete nothing while another one works. A spin-up from
// standby takes less.
const AsideAfter = 30 * time.Second

func errAside(name string) error {
	return Faultf(dfs.DiskHung, "disk %s is set aside, because it hangs", name)
}

// steady reports whether the disk has completed its last probe, and has not hung for AsideAfter.
func (d *disk) steady() bool {
	return d.failed() == nil && !d.progress.probing.Load() && !d.progress.hungWithin(AsideAfter)
}

// updateAside sets hung disks aside, and takes back those that work again.
func (s *Store) updateAside() {
	for _, d := range s.disks {
		switch {
		case d.progress.hungFor() >= AsideAfter && slices.ContainsFunc(s.disks, (*disk).steady) && !d.aside.Swap(true):
			s.logger.Error("disk hangs and is set aside until it answers again", "disk", d.Name)
		case d.steady() && d.aside.Swap(false):
			s.logger.Info("disk that was set aside is in use again", "disk", d.Name)
			s.lostLogs.Add(1) // the leader needs a new chunk report
		}
	}
}

// unlessAside waits for the result of a call to the disk, until the disk is set aside.
func (d *disk) unlessAside(result <-chan error) error {
	for {
		select {
		case err := <-result:
			return err
		case <-time.After(recently):
			if d.aside.Load() {
				return errAside(d.Name)
			}
		}
	}
}

// OnDisksAside returns the chunks with replicas on disks that are set aside.
func (s *Store) OnDisksAside() (ids []dfs.ChunkID) {
	for _, d := range s.disks {
		if d.aside.Load() {
			all, _ := s.Unscrubbed(d.Name, 0)
			ids = append(ids, all...)
		}
	}
	return ids
}

// AnyHung reports whether any disk is hung. It does no I/O.
func (s *Store) AnyHung() bool { return slices.ContainsFunc(s.disks, (*disk).hung) }
