package meta

import (
	"dfs/internal/dfs"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// coverDeadWriters keeps a commit_length from leaving a file with a time that is older than a dead
// writer's last write (docs/design/write-path.md).
func (s *Service) coverDeadWriters(cmd *dfsv1.Command) {
	r := cmd.GetCommitLength()
	id := dfs.InodeID(r.GetInode())
	if !cmd.GetNotSoleWriter() || fsm.SetsCloseTime(r) {
		return
	}
	n, err := s.Inode(id)
	switch {
	case err != nil || !n.TailOpen || n.TimeSet:
	case !r.GetModified(): // The file is dated when its tail is finalized.
		cmd.OthersWrite = cmd.GetOthersWrite() || s.deadMayHaveWritten(id, n.Mtime)
	case s.deadMayHaveWritten(id, r.GetModifiedNs()):
		r.ModifiedNs = 0 // the present
	}
}

// deadMayHaveWritten reports whether a session that is gone or absent may have written a file after
// a time. The leader does not know the files of a session that it has never heard from.
func (s *Service) deadMayHaveWritten(id dfs.InodeID, afterNs int64) bool {
	return s.fates.of(id) == writerGone || afterNs < s.beganNs && (!s.sessions.AllAnnounced() || s.endedUnheard.Load())
}
