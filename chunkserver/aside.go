package chunkserver

import (
	"path/filepath"
	"slices"
	"time"

	"dfs/internal/async"
)

// liesAside reports whether a file is in the directory of a disk that hung at the start.
func (s *Server) liesAside(file string) bool {
	return slices.ContainsFunc(s.aside.Names, func(name string) bool {
		dir, _ := filepath.Abs(name)
		return dir == filepath.Dir(file)
	})
}

// awaitDisks calls Config.DisksReturned only while no disk hangs, which would keep Close waiting.
func (s *Server) awaitDisks() {
	for s.cfg.DisksReturned != nil && len(s.aside.Names) > 0 && async.Sleep(s.ctx, diskProbeInterval) == nil {
		if s.aside.Returned() && !s.store().AnyHung() {
			s.cfg.DisksReturned()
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
