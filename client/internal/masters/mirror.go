package masters

import (
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The masters know a mirror's run by its session. A run that was frozen until that session expired
// must not come back as an ordinary client, because the copy may have been promoted meanwhile.

// BindToMirror marks all later sessions as those of a mirror's run.
func (m *Conn) BindToMirror(dir dfs.InodeID) { m.mirror.Store(uint64(dir)) }

// CheckRound returns an error if the client is a mirror's run, and the leader may not have known
// the session in a request that it has just answered. It hands out chunks without a session too.
func (m *Conn) CheckRound(session uint64) error {
	if m.mirror.Load() == 0 {
		return nil
	}
	switch s := m.Session(); {
	case s == nil || s.ID != session:
		return dfserr.Errorf(dfserr.ErrReadOnly, "this client's round of the mirror has ended with its session")
	case m.cfg.Boot.Until(*s.until.Load()) <= 0:
		return dfserr.Errorf(dfserr.ErrUnavailable, "the session of the mirror's round may have expired")
	}
	return nil
}
