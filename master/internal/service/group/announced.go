package group

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dirreport"
	dfsv1 "dfs/proto/dfs/v1"
)

// announced returns what a master has last said of its audit log and its directories, or nil. That
// is not in the master's record, because earlier releases stop at a command with an unknown field.
func (l *Leader) announced(id uint64) *dfsv1.AnnounceRequest {
	if id == l.ID {
		return &dfsv1.AnnounceRequest{AuditLog: l.self.AuditLog(), Directories: l.self.directories()}
	}
	stored, _ := l.announcements.Load(id)
	last, _ := stored.(*dfsv1.AnnounceRequest)
	return last
}

// directories describes this master's directories, with the current space for its metadata.
func (n *Node) directories() []*dfsv1.ServerDirectory {
	dirs := slices.Clone(n.Directories)
	for i, d := range dirs {
		if d.Use == dfs.UseMetadata {
			dirs[i].Capacity, dirs[i].Free = n.Space.Usage()
		}
	}
	return dirreport.Messages(dirs)
}
