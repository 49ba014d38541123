package chunkserver

import (
	"slices"
	"strings"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/resolver"
	"dfs/internal/vfs"
)

// mastersFile lists the masters' addresses that the last leader sent, one per line. The configured
// addresses date from the installation and may all be gone. After a relocation the first line names
// the deployment that the list belongs to.
const (
	mastersFile    = "masters"
	deploymentLine = "deployment="
)

// newResolver returns the resolver with which the server finds the leader. saved is the list on its
// first disk.
func (s *Server) newResolver(saved []string) *resolver.Resolver {
	if s.cfg.Spare != nil {
		if spare := SavedMasters(s.cfg.Spare, s.cfg.Deployment); len(spare) > 0 {
			saved = spare
		}
	}
	return resolver.New(resolver.Config{
		Seeds: s.cfg.Masters, Saved: saved, Save: s.saveMasters, Pool: s.control,
		Cluster: func() dfs.ServerID {
			if s.cfg.Identity != nil {
				return 0
			}
			return dfs.ServerID(s.clusterID())
		},
	})
}

// Masters returns the addresses at which the server looks for its masters; valid after Start.
func (s *Server) Masters() []string { return s.masters.Addrs() }

// mastersPlaces returns the directories that keep mastersFile. The store must be open.
func (s *Server) mastersPlaces() []vfs.FS {
	first := s.cfg.Disks[slices.IndexFunc(s.cfg.Disks, func(d store.Disk) bool { return !s.aside.Has(d.Name) })]
	if s.cfg.Spare == nil {
		return []vfs.FS{first.FS}
	}
	return []vfs.FS{s.cfg.Spare, first.FS}
}

// SavedMasters returns the addresses that a server has saved in its Spare directory or on its first
// disk. It ignores the list of another deployment, because a clone must not call the masters of its
// original.
func SavedMasters(dir vfs.FS, deployment dfs.Deployment) []string {
	text, err := vfs.ReadFile(dir, mastersFile, 4*dfs.KiB)
	lines, saved := strings.Fields(string(text)), ""
	if err != nil || len(lines) == 0 {
		return nil
	}
	if name, ok := strings.CutPrefix(lines[0], deploymentLine); ok {
		lines, saved = lines[1:], name
	}
	if dfs.Deployment(saved) != deployment {
		return nil
	}
	return lines
}

// saveMasters writes mastersFile to all its directories. Heartbeats wait for it, so it does not
// wait long for a disk.
func (s *Server) saveMasters(addrs []string) {
	if s.cfg.Deployment != "" {
		addrs = append([]string{deploymentLine + string(s.cfg.Deployment)}, addrs...)
	}
	for i, dir := range s.mastersPlaces() {
		s.within(firstInterval, func() {
			s.savingList[i].Lock()
			defer s.savingList[i].Unlock()
			if err := vfs.WriteFile(dir, mastersFile, []byte(strings.Join(addrs, "\n")+"\n"), 0o644); err != nil {
				s.log.Warn("cannot save the master addresses; after a restart a configured master may have to be reachable", "error", err)
			}
		})
	}
}
