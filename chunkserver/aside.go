package chunkserver

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/async"
)

// diskAnswer is the result of store.Works.
type diskAnswer struct {
	name  string
	works bool
}

// setAsideHungDisks takes the disks out of the configuration that have not answered
// store.AsideAfter after a working one. That one has the server's identity.
func (s *Server) setAsideHungDisks(ctx context.Context) error {
	if len(s.cfg.Disks) == 1 {
		return nil
	}
	answers := make(chan diskAnswer, len(s.cfg.Disks))
	for _, d := range s.cfg.Disks {
		s.aside = append(s.aside, d.Name)
		go func() { answers <- diskAnswer{d.Name, store.Works(d)} }() // Close must not wait for it
	}
	for late := (<-chan time.Time)(nil); len(s.aside) > 0; {
		select {
		case a := <-answers:
			s.aside = slices.DeleteFunc(s.aside, func(name string) bool { return name == a.name })
			if a.works {
				late = time.After(store.AsideAfter)
			}
		case <-late:
			s.cfg.Disks = slices.DeleteFunc(slices.Clone(s.cfg.Disks), func(d store.Disk) bool { return slices.Contains(s.aside, d.Name) })
			for _, name := range s.aside {
				if dir, _ := filepath.Abs(name); dir == filepath.Dir(s.cfg.LocalSocket) {
					s.cfg.LocalSocket = ""
				}
			}
			s.start(func() { s.awaitDisks(answers) })
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// awaitDisks calls Config.DisksReturned once no disk hangs, which would keep Close waiting.
func (s *Server) awaitDisks(answers <-chan diskAnswer) {
	for async.Sleep(s.ctx, diskProbeInterval) == nil {
		if st := s.storeIfOpen(); st != nil && !st.AnyHung() && len(answers) == len(s.aside) {
			s.log.Info("disks that were set aside answer again; the next start uses them", "disks", s.aside)
			if s.cfg.DisksReturned != nil {
				s.cfg.DisksReturned()
			}
			return
		}
	}
}
