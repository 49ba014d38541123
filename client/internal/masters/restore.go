package masters

import (
	"context"
	"errors"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// A restore of the masters ends all sessions, and the reply that opens the next one names it. The
// client thus knows of a restore before any change of its own takes effect there. Other replies,
// also those of chunkservers, show a restore only as a power failure.

// RestoreHolder is a Holder that has open files.
type RestoreHolder interface {
	// Restored reports that RestoredAt has risen, before the client uses a session of the restored
	// masters. It must not call them.
	Restored()
}

// RestoredAt returns the index at which the masters were last restored from a backup, as far as the
// client knows, or 0. Everything from before that restore has a lower index.
func (m *Conn) RestoredAt() uint64 { return m.restoredAt.Load() }

// learnRestore precedes the use of a new session.
func (m *Conn) learnRestore(reply *dfsv1.OpenSessionReply) {
	if at := reply.GetRestoredAt(); at > m.RestoredAt() {
		m.restoredAt.Raise(at)
		m.HeardOfPowerFailure(at)
		if h, ok := m.holder.(RestoreHolder); ok {
			h.Restored()
		}
	}
	m.noRestoreUpTo.Raise(reply.GetSession())
}

// MayBeRestored reports whether the latest power failure may be a restore of which RestoredAt does
// not know yet. It takes no lock.
func (m *Conn) MayBeRestored() bool { return m.noRestoreUpTo.Load() < m.PowerFailedAt() }

// OutOfTouch reports whether the client has had a session, and has lost that or its stream. It
// would not know of a restore then.
func (m *Conn) OutOfTouch() bool {
	if s := m.Session(); s != nil {
		return s.streamBroken.Load()
	}
	return m.FirstSession() != 0
}

// CheckRestore returns once RestoredAt covers every restore that has ended before the call.
func (m *Conn) CheckRestore(ctx context.Context) error {
	ctx, cancel := m.opContext(ctx)
	defer cancel()
	for known := m.PowerFailedAt(); ; {
		s, err := m.OpenSession(ctx)
		if err != nil {
			return err
		}
		if err = s.Renew(ctx); err == nil {
			m.noRestoreUpTo.Raise(known)
		}
		if !errors.Is(err, dfserr.ErrUnknownSession) {
			return err
		}
	}
}

// InheritedSince returns an index as of which the handles of earlier processes are valid, or have
// recorded their failure. It is 0 if those have left no session.
func (m *Conn) InheritedSince() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.predecessors) == 0 {
		return 0
	}
	return m.predecessors[0].Key() // a younger one may have died before it looked at the handles
}
