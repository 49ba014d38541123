package group

import (
	"dfs/internal/dirreport"
	dfsv1 "dfs/proto/dfs/v1"
)

// announced returns what a master has last said of its audit log and its directories, or nil. That
// is not in the master's record, because earlier releases stop at a command with an unknown field.
func (l *Leader) announced(id uint64) *dfsv1.AnnounceRequest {
	if id == l.ID {
		return &dfsv1.AnnounceRequest{AuditLog: l.self.AuditLog(), Directories: dirreport.Messages(l.self.Directories)}
	}
	stored, _ := l.announcements.Load(id)
	last, _ := stored.(*dfsv1.AnnounceRequest)
	return last
}
