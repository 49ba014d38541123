package masters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/resolver"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Call makes one attempt of an RPC. It may be called again with another master.
type Call func(ctx context.Context, c dfsv1.MasterClient) error

// NewBackoff returns the backoff between attempts of an RPC to a master.
func NewBackoff() rpc.Backoff {
	return rpc.Backoff{First: 10 * time.Millisecond, Last: time.Second}
}

// saveMasters keeps a leader's list of masters in the client's login, for later programs.
func (m *Conn) saveMasters(addrs []string) {
	if err := m.cfg.Member.Learn(addrs); err != nil {
		m.cfg.Logger.Debug("cannot save the master addresses", "error", err)
	}
}

// Addrs returns all addresses at which the client looks for a master.
func (m *Conn) Addrs() []string { return m.leader.Addrs() }

// Recall adds the result of Addrs in an earlier process, which has used a cluster. It must precede
// the first call. A client with a certificate has these addresses in its login.
func (m *Conn) Recall(cluster dfs.ClusterID, addrs []string) {
	if m.cfg.Member == nil {
		m.recalled = dfs.ServerID(cluster)
		m.leader.Learn(addrs)
	}
}

// learn takes the apply level, the list of masters and the latest power failure from a reply, if it
// has them.
func (m *Conn) learn(reply any) {
	if r, ok := reply.(*dfsv1.StatFsReply); ok {
		m.belowFloor.Store(r.GetLevel() < dfs.LevelFloor)
	}
	if r, ok := reply.(interface{ GetPowerFailedAt() uint64 }); ok {
		m.HeardOfPowerFailure(r.GetPowerFailedAt())
	}
	if r, ok := reply.(interface{ GetMasters() []string }); ok {
		m.leader.Learn(r.GetMasters())
	}
	if r, ok := reply.(interface{ GetLocalUsers() string }); ok {
		m.login.learnLocalUsers(r.GetLocalUsers())
	}
}

// markFailed tells the resolver that the chosen master failed a call, so that the next attempt goes
// to another master.
func (m *Conn) markFailed(c *resolver.Choice, err error) {
	m.cluster.CompareAndSwap(0, dfserr.RedirectOf(err).Cluster)
	m.leader.Failed(c, err)
	if leader := dfserr.RedirectOf(err).Leader; m.leader.Silent(leader) && !m.reporting.Swap(true) {
		go m.reportUnreachable(leader)
	}
}

// reportUnreachable tells the followers if the leader does not even answer a probe, so that health
// can name it.
func (m *Conn) reportUnreachable(leader string) {
	defer m.reporting.Store(false)
	const timeout = 3 * resolver.Silence
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if rpc.Answers(m.Probe(ctx, leader)) {
		return
	}
	ctx, cancel = context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for _, addr := range slices.DeleteFunc(m.leader.Addrs(), m.leader.Silent) {
		if cc, err := m.cfg.Pool.GetServer(addr, m.ownCluster()); err == nil {
			_, _ = dfsv1.NewClusterClient(cc).ReportUnreachable(ctx, &dfsv1.ReportUnreachableRequest{})
		}
	}
}

// Call retries call until it succeeds, fails with a permanent error, or ctx ends. It retries after
// a Backoff-class error, a broken connection or a timeout of the attempt, and moves to the next
// master if the current one is not the leader or does not answer.
func (r Ready) Call(ctx context.Context, call Call) error {
	_, err := r.call(ctx, call)
	return err
}

// call implements Call. doubt is true if an attempt may have reached a master whose reply was lost.
func (r Ready) call(ctx context.Context, call Call) (doubt bool, err error) {
	m := r.m
	var pause resolver.Backoff
	var last error
	for {
		if err := ctx.Err(); err != nil {
			return doubt, m.GaveUp(err, last)
		}
		held := m.login.held()
		c, chosen, err := m.pick()
		if err != nil {
			return doubt, err
		}
		actx, cancel := context.WithTimeout(ctx, m.cfg.CallTimeout)
		late := m.leader.Watch(actx, chosen, cancel, func() bool { return true })
		err = call(actx, c)
		late.Stop()
		cancel()
		switch {
		case err == nil:
			m.answered(chosen)
			return doubt, nil
		case ctx.Err() != nil:
			if last == nil {
				last = err
			}
			return true, m.GaveUp(ctx.Err(), last)
		case m.leader.Elsewhere(chosen, err):
			// A canceled call is in doubt too, because a stopping master cancels its handlers.
			doubt = doubt || !errors.Is(err, dfserr.ErrNotLeader) && !rpc.IsRefused(err) && !rpc.IsForeign(err)
			m.markFailed(chosen, err)
		case m.login.shouldRetry(ctx, held, err):
			continue
		case dfserr.ClassOf(err) != dfserr.Backoff:
			m.answered(chosen)
			return doubt, err
		}
		if last == nil || !rpc.IsRefused(err) { // a refused connection says less than a running master's error
			last = err
		}
		m.failed.Store(&err)
		if err := pause.Wait(ctx); err != nil {
			return doubt, m.GaveUp(err, last)
		}
	}
}

// Once makes a single attempt. It is for callers that have a fallback.
func (r Ready) Once(ctx context.Context, call Call) error {
	c, _, err := r.m.pick()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, r.m.cfg.CallTimeout)
	defer cancel()
	return call(ctx, c)
}

// pick returns a connection to the master to try.
func (m *Conn) pick() (dfsv1.MasterClient, *resolver.Choice, error) {
	chosen := m.leader.Choose()
	cc, err := m.cfg.Pool.GetCalls(chosen.Addr(), m.expectedCluster(chosen.Addr()))
	if err != nil {
		return nil, chosen, err
	}
	return dfsv1.NewMasterClient(callConn{cc, m}), chosen, nil
}

// expectedCluster returns the cluster to which the master at addr must belong, or 0 for any.
// Learned addresses are always checked, because another cluster may use them by now. With
// certificates, the handshake makes this check.
func (m *Conn) expectedCluster(addr string) dfs.ServerID {
	if slices.Contains(m.cfg.Addrs, addr) && !m.cfg.SameCluster {
		return 0
	}
	return m.ownCluster()
}

// ownCluster returns the cluster id that masters check on plaintext connections, or 0 if the client
// has a certificate.
func (m *Conn) ownCluster() dfs.ServerID {
	if m.cfg.Member != nil {
		return 0
	}
	return cmp.Or(dfs.ServerID(m.cluster.Load()), m.recalled)
}

// callConn wraps a connection. It attaches permits to requests, translates the numbers of
// inodes in snapshots, and records the index, cluster id,
// master list and permits of replies.
type callConn struct {
	grpc.ClientConnInterface
	m *Conn
}

// Invoke makes a unary call.
func (c callConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if err := c.checkFloor(ctx, method, req); err != nil {
		return err
	}
	c.m.calls.Add(1)
	limited := c.m.Permits.needed()
	if limited {
		c.m.Permits.attach(req)
	}
	t, err := c.m.Snapshots.translate(ctx, req)
	if err != nil {
		return err
	}
	invoke := func() error { return c.ClientConnInterface.Invoke(ctx, method, t.req, reply, opts...) }
	if err := c.m.invokeUnderTrust(t.req, reply, invoke); err != nil {
		t.failed(err)
		return err
	}
	t.answered(reply)
	if r, ok := reply.(interface{ GetIndex() uint64 }); ok {
		c.m.seen.Raise(r.GetIndex())
	}
	if r, ok := reply.(interface{ GetClusterId() uint64 }); ok {
		c.m.cluster.CompareAndSwap(0, r.GetClusterId())
	}
	c.m.learn(reply)
	if limited {
		c.m.Permits.learn(req, reply)
	}
	return nil
}

// ClusterID returns the id that the masters have reported, or 0 before their first reply.
func (m *Conn) ClusterID() dfs.ClusterID { return dfs.ClusterID(m.cluster.Load()) }

// Seen returns the highest Raft index in any reply. Reads must reflect it, so that the client never
// sees the state go back in time.
func (m *Conn) Seen() uint64 { return m.seen.Load() }

// PowerFailedAt returns the index of the latest return of a chunkserver from a power failure that
// any reply has named, or 0.
func (m *Conn) PowerFailedAt() uint64 { return m.powerFailedAt.Load() }

// HeardOfPowerFailure takes that index from a reply, before the client uses the reply.
func (m *Conn) HeardOfPowerFailure(index uint64) { m.powerFailedAt.Raise(index) }

// answered records that a master answered an attempt.
func (m *Conn) answered(c *resolver.Choice) {
	m.leader.Answered(c)
	if m.failed.Load() != nil {
		m.failed.Store(nil)
	}
}

// LastFailure returns why the latest attempt got no answer, or nil if it got one.
func (m *Conn) LastFailure() error {
	if err := m.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// Probe sends a health probe to the master at an address, as resolver.Resolver.Probe does.
func (m *Conn) Probe(ctx context.Context, addr string) error { return m.leader.Probe(ctx, addr) }

// GaveUp returns the error for an operation that ended without an answer, given its context's error
// and the last failure. After a timeout, the last failure takes precedence.
func (m *Conn) GaveUp(ctxErr, last error) error {
	if last == nil || errors.Is(ctxErr, context.Canceled) {
		return ctxErr
	}
	if m.leader.Elsewhere(m.leader.Choose(), last) {
		return m.leader.NoLeader(last)
	}
	return fmt.Errorf("gave up: %w", last)
}

// Refused reports whether err is the leader's definite answer that a change was not applied, as
// opposed to an unknown outcome.
func Refused(err error) bool {
	return dfserr.ClassOf(err) == dfserr.GiveUp && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) &&
		!errors.Is(err, dfserr.ErrUnknownSession)
}
