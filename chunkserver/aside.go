package chunkserver

import (
	"path/filepath"
	"slices"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/async"
)

// liesAside reports whether a file is in the directory of a disk that hung or failed at the start.
// That disk may still need formatting, which any file would prevent.
func (s *Server) liesAside(file string) bool {
	return slices.ContainsFunc(s.cfg.Disks, func(d store.Disk) bool {
		dir, _ := filepath.Abs(d.Name)
		return s.aside.Has(d.Name) && dir == filepath.Dir(file)
	})
}

// awaitDisks calls Config.DisksReturned only while no disk hangs, which would keep Close waiting.
func (s *Server) awaitDisks() {
	for s.cfg.DisksReturned != nil && s.store().HasFailedDisk() && async.Sleep(s.ctx, diskProbeInterval) == nil {
		var returned []string
		if s.cfg.LateDisks != nil {
			returned = s.cfg.LateDisks()
		}
		if s.aside.Returned() {
			returned = slices.Concat(returned, s.aside.Names)
		}
		if len(returned) > 0 && !s.store().AnyHung() {
			s.cfg.DisksReturned(returned)
		}
	}
}

// within runs f, which may wait for a disk, and leaves it running after the given time.
func (s *Server) within(limit time.Duration, f func()) {
	done := make(chan struct{})
	s.start(func() {
		defer close(done)
		f()
	})
	_, _ = async.WaitFor(s.ctx, done, limit)
}
