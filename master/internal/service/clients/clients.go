// Package clients shows administrators the sessions, and the files that they have open or locked.
// It changes nothing and recalls nothing, so it also answers while a client is stuck. It has no
// locks or goroutines.
package clients

import (
	"context"
	"errors"
	"strings"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/clientstate/lockwait"
	"dfs/master/internal/clientstate/session"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// sessionsPerPage is low enough for sessions with the longest mount points.
const sessionsPerPage = 128

// Service answers during one term. It is safe for concurrent use.
type Service struct {
	term     *term.Term
	sessions *session.Table
	queues   *lockwait.Queues
}

// New returns the Service of a term.
func New(t *term.Term, sessions *session.Table, queues *lockwait.Queues) *Service {
	return &Service{term: t, sessions: sessions, queues: queues}
}

// read returns the state, if the caller is an administrator. The caller must close it.
func (s *Service) read(ctx context.Context, c *dfsv1.Caller) (*fsm.View, error) {
	if !pki.IsAdmin(ctx, c) {
		return nil, dfserr.Errorf(dfserr.ErrPermission, "only an administrator may list clients and open files")
	}
	return s.term.Read(ctx, 0)
}

// ListClients returns a page of the sessions, without those of the leader's own jobs.
func (s *Service) ListClients(ctx context.Context, r *dfsv1.ListClientsRequest) (*dfsv1.ListClientsReply, error) {
	v, err := s.read(ctx, r.GetCaller())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	reply, waits, after := &dfsv1.ListClientsReply{}, s.queues.WaitsBySession(), dfs.SessionID(r.GetAfter())
	for len(reply.GetSessions()) == 0 { // The next page begins after the last session, so there must be one.
		list := s.sessions.List(after, sessionsPerPage)
		for _, one := range list {
			after = dfs.SessionID(one.GetId())
			record, err := v.Session(after)
			if err != nil && !errors.Is(err, dfserr.ErrUnknownSession) {
				return nil, err
			}
			if record == nil || strings.HasPrefix(record.GetMember(), dfs.MemberName("leader", "")) {
				continue
			}
			one.Client, one.Member, one.Software = record.GetClient(), memberName(record.GetMember()), record.GetSoftware()
			one.CreatedAtNs, one.LockedFiles, one.AwaitedLocks = record.GetCreatedAtNs(), record.GetLockedFiles(), waits[after]
			reply.Sessions = append(reply.Sessions, one)
		}
		if reply.More = len(list) == sessionsPerPage; !reply.GetMore() {
			break
		}
	}
	return reply, nil
}

// memberName returns the role and name in a session's owner, or "" if it has none.
func memberName(holder string) string {
	identity, _, _ := strings.Cut(holder, "#") // A subtree may follow.
	id, err := auth.ParseIdentity(identity)
	if err != nil {
		return ""
	}
	return dfs.MemberName(string(id.Role), id.ID)
}
