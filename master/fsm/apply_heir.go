package fsm

import (
	"cmp"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/locks"
	dfsv1 "dfs/proto/dfs/v1"
)

// A session that ends with an heir passes on its locks, and with the last of them its origin
// (docs/design/locks.md). A client that finds its predecessor's origin in its own session therefore
// knows that no lock was released on the way.

// OriginOf returns the oldest session that a session has inherited, or the session itself.
func OriginOf(id dfs.SessionID, s *dfsv1.SessionRecord) dfs.SessionID {
	return cmp.Or(dfs.SessionID(s.GetOrigin()), id)
}

// heirOf returns the session that gets the locks of s, or 0 if they are released. The first command
// that ends a session decides that. If a later one could name another heir, that heir would get the
// origin with only a part of the locks.
func (t *txn) heirOf(id dfs.SessionID, s *dfsv1.SessionRecord, named dfs.SessionID) (dfs.SessionID, error) {
	heir := named
	if s.GetEnding() {
		heir = dfs.SessionID(s.GetHeir())
	}
	if heir == 0 {
		return 0, nil
	}
	h, err := t.Session(heir)
	alive := h != nil && !h.GetEnding()
	switch {
	case err != nil, s.GetEnding() && !alive:
		return 0, err
	case heir == id:
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "session %d cannot be its own heir", id)
	case !alive:
		return 0, dfserr.Errorf(dfserr.ErrLocksLost, "session %d, the heir of session %d, has ended", heir, id)
	case !s.GetEnding() && s.GetLockedFiles()+h.GetLockedFiles() > locks.MaxFilesPerSession:
		return 0, dfserr.Errorf(dfserr.ErrNoLocks, "sessions %d and %d have locks on more than %d files", id, heir, locks.MaxFilesPerSession)
	}
	return heir, err
}

// asOrigin returns the environment for creating or linking an unnamed file. Such a file belongs to
// its session's origin, so that an heir may link it.
func (o op) asOrigin() namespace.Env {
	env := o.env
	if env.Session != 0 {
		s, _ := o.t.Session(env.Session) // fail has kept any error, which stops the replica
		env.Session = OriginOf(env.Session, s)
	}
	return env
}
