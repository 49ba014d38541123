package master

import (
	"context"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/service/meta"
	dfsv1 "dfs/proto/dfs/v1"
)

// jobCalls implements emptier.Leader, expiry.Leader and expiry.Remover. It sends a job's requests
// through the handlers of clients' calls, so that they recall delegations and cached names in the
// same way. That needs a session, which exists only while there is work. It belongs to the job's
// goroutine.
type jobCalls struct {
	*leader
	master  *Master
	job     string
	session dfs.SessionID // 0 if there is none
	seq     uint64        // of the last request
}

func (c *jobCalls) TrashInterval() time.Duration {
	return c.replicas.Settings().TrashInterval
}

func (c *jobCalls) Judge(age time.Duration) (time.Time, string) { return c.Clocks.Judge(age) }

func (c *jobCalls) Cutoff(age time.Duration) time.Time { return c.Clocks.Cutoff(age) }

func (c *jobCalls) Rename(ctx context.Context, r *dfsv1.RenameRequest) error {
	return callAsLeader(ctx, c, r, r.GetHeader(), (*meta.Service).Rename)
}

func (c *jobCalls) Remove(ctx context.Context, r *dfsv1.RemoveRequest) error {
	return callAsLeader(ctx, c, r, r.GetHeader(), (*meta.Service).Remove)
}

func (c *jobCalls) Batch(ctx context.Context, r *dfsv1.BatchRequest) error {
	return callAsLeader(ctx, c, r, r.GetHeader(), (*meta.Service).Batch)
}

func (c *jobCalls) SafeMode() bool { return c.replicas.Settings().ManualSafeMode() }

func (c *jobCalls) Create(ctx context.Context, r *dfsv1.CreateRequest) error {
	return callAsLeader(ctx, c, r, r.GetHeader(), (*meta.Service).Create)
}

func (c *jobCalls) SetXattr(ctx context.Context, r *dfsv1.SetXattrRequest) error {
	return callAsLeader(ctx, c, r, r.GetHeader(), (*meta.Service).SetXattr)
}

func (c *jobCalls) Expire(ctx context.Context, r *dfsv1.BatchRequest, guard *dfsv1.ExpiryGuard) (index dfs.Index, _ error) {
	err := callAsLeader(ctx, c, r, r.GetHeader(), func(s *meta.Service, ctx context.Context, r *dfsv1.BatchRequest) (*dfsv1.BatchReply, error) {
		reply, err := s.Expire(ctx, r, guard)
		index = dfs.Index(reply.GetIndex())
		return reply, err
	})
	return index, err
}

func (c *jobCalls) EndSession(ctx context.Context) {
	if c.session != 0 {
		// If this fails, the session expires.
		_, _ = c.meta.CloseSession(ctx, &dfsv1.CloseSessionRequest{Session: uint64(c.session)})
		c.session = 0
	}
}

// callAsLeader completes h, which is the header of req, and runs the request.
func callAsLeader[Q, R any](
	ctx context.Context, c *jobCalls, req *Q, h *dfsv1.MutationHeader,
	handle func(*meta.Service, context.Context, *Q) (*R, error),
) (err error) {
	if c.session == 0 || c.sessions.Renew(c.session) != nil {
		if c.session, err = c.meta.OpenOwnSession(ctx, c.job); err != nil {
			return err
		}
	}
	c.seq++
	h.Session, h.Seq = uint64(c.session), c.seq
	reply, err := answer(ctx, c.master, c.leader, req, c.meta, handle)
	if err == nil {
		c.master.auditOwn(ctx, req, reply)
	}
	return err
}
