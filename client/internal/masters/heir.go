package masters

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
	dfsv1 "dfs/proto/dfs/v1"
)

// A client with a state file records its session there. Its successor ends that session, and names
// its own as the heir (docs/design/locks.md). A process that dies meanwhile leaves one more session
// in the file, and the locks may be in either.

// writtenPerCall bounds the files that one request names.
const writtenPerCall = 1 << 15

// Restore records the client's sessions in a state file from now on, and reports whether earlier
// processes have left any.
func (m *Conn) Restore(state *statefile.File) (predecessors bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sessions = state.Table(statefile.Sessions)
	m.predecessors = m.sessions.Records()
	slices.SortFunc(m.predecessors, func(a, b statefile.Record) int { return cmp.Compare(a.Key(), b.Key()) })
	if s := m.Session(); s != nil {
		s.record = m.sessions.Add(s.ID, s.ID)
	}
	if len(m.predecessors) > 0 {
		m.first.Store(m.predecessors[0].Get(0))
	}
	return len(m.predecessors) > 0
}

// Legacy is what a session has inherited.
type Legacy struct {
	Heir   *Session
	Locks  []*dfsv1.HeldLocks
	Intact bool // no lock of the earlier processes was released on the way
	Fenced bool // the leader has fenced the written files; false if there was no session to end

	origin uint64
}

// Inherit reports the client's handles, and then ends the sessions of earlier processes in favor of
// its own. written lists the files that they had open for writing, and recorded says that those
// have their modification times. Inherit waits for the masters until ctx ends. It may be repeated
// until the caller calls Inherited.
func (m *Conn) Inherit(ctx context.Context, written []dfs.InodeID, recorded bool) (*Legacy, error) {
	for {
		s, err := m.OpenSession(ctx)
		if err != nil {
			return nil, err
		}
		if err := s.Renew(ctx); errors.Is(err, dfserr.ErrUnknownSession) {
			continue
		} else if err != nil {
			return nil, err
		}
		legacy, err := s.inherit(ctx, dfs.Recast[uint64](written), recorded)
		if !errors.Is(err, dfserr.ErrLocksLost) {
			return legacy, err
		}
		m.Lose(s)
	}
}

// inherit is Inherit for one heir. It returns ErrLocksLost if that has ended.
func (s *Session) inherit(ctx context.Context, written []uint64, recorded bool) (*Legacy, error) {
	m := s.m
	m.mu.Lock()
	predecessors := m.predecessors
	if m.Session() == s && s.record.IsZero() { // an earlier attempt has withdrawn it
		s.record = m.sessions.Add(s.ID, s.ID)
	}
	m.mu.Unlock()
	legacy := &Legacy{Heir: s}
	// The oldest comes first, because it may still be passing its locks to one of the others.
	for i, r := range predecessors {
		err := s.closePredecessor(ctx, r.Key(), written, recorded, legacy)
		if errors.Is(err, dfserr.ErrUnknownSession) {
			if i == 0 {
				s.withdraw()
			}
			return nil, dfserr.Errorf(dfserr.ErrNoAccess, "the previous process used another login: start this one with the same (%v)", err)
		}
		if err != nil {
			return nil, err
		}
	}
	legacy.Locks = m.Reservations.without(legacy.Locks)
	// The locks were with the lowest origin, which is also the one that an heir keeps.
	legacy.Intact = legacy.Fenced && !slices.ContainsFunc(predecessors, func(r statefile.Record) bool { return r.Get(0) < legacy.origin })
	return legacy, nil
}

// closePredecessor ends one session, and describes the heir in legacy.
func (s *Session) closePredecessor(ctx context.Context, id uint64, written []uint64, recorded bool, legacy *Legacy) error {
	legacy.Locks = nil
	for more := true; more; {
		n := min(len(written), writtenPerCall)
		req := &dfsv1.CloseSessionRequest{Session: id, Heir: s.ID, Written: written[:n], Recorded: recorded}
		if listed := len(legacy.Locks); listed > 0 {
			req.LocksAfter = legacy.Locks[listed-1].GetInode()
		}
		var reply *dfsv1.CloseSessionReply
		err := s.m.NoBarrier().Call(ctx, func(ctx context.Context, c dfsv1.MasterClient) (err error) {
			reply, err = c.CloseSession(ctx, req)
			return err
		})
		if err != nil {
			return err
		}
		legacy.Locks, legacy.origin, legacy.Fenced = append(legacy.Locks, reply.GetLocks()...), reply.GetOrigin(), reply.GetOrigin() != 0
		written = written[n:]
		more = len(written) > 0 || reply.GetMoreLocks()
	}
	return nil
}

// withdraw removes the record of a session that the leader has refused as an heir. A successor with
// the right login could not end it.
func (s *Session) withdraw() {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.m.Session() == s {
		s.m.sessions.Remove(s.record)
		s.record = statefile.Record{}
	}
}

// Inherited removes the earlier sessions from the state file. The caller must have recorded the
// loss of their locks, unless the legacy is intact.
func (m *Conn) Inherited(legacy *Legacy) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := legacy.Heir; m.Session() == s {
		s.record.Set(0, cmp.Or(legacy.origin, s.ID))
	}
	for _, r := range m.predecessors {
		m.sessions.Remove(r)
	}
	m.predecessors = nil
}
