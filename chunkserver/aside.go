package chunkserver

import (
	"path/filepath"
	"slices"

	"dfs/internal/async"
)

// liesAside reports whether a file is in the directory of a disk that hung at the start.
func (s *Server) liesAside(file string) bool {
	return slices.ContainsFunc(s.aside.Names, func(name string) bool {
		dir, _ := filepath.Abs(name)
		return dir == filepath.Dir(file)
	})
}

// awaitDisks calls Config.DisksReturned once no disk hangs, which would keep Close waiting.
func (s *Server) awaitDisks() {
	for len(s.aside.Names) > 0 && async.Sleep(s.ctx, diskProbeInterval) == nil {
		if s.aside.Returned() && !s.store().AnyHung() {
			s.log.Info("disks that were set aside answer again; the next start uses them", "disks", s.aside.Names)
			if s.cfg.DisksReturned != nil {
				s.cfg.DisksReturned()
			}
			return
		}
	}
}
