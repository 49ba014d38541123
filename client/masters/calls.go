package masters

import (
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

// Call makes one attempt of a call. It may be called again with another master.
type Call func(ctx context.Context, c dfsv1.MasterClient) error

// NewBackoff returns the pauses between attempts at a master.
func NewBackoff() rpc.Backoff {
	return rpc.Backoff{First: 10 * time.Millisecond, Last: time.Second}
}

// saveMasters keeps a leader's list of masters in the client's login, for later programs.
func (m *Conn) saveMasters(addrs []string) {
	if err := m.cfg.Member.Learn(addrs); err != nil {
		m.cfg.Logger.Debug("cannot save the master addresses", "error", err)
	}
}

// learn takes a leader's list of masters, if a reply has one.
func (m *Conn) learn(reply any) {
	if r, ok := reply.(interface{ GetMasters() []string }); ok {
		m.leader.Learn(r.GetMasters())
	}
}

// markFailed reports that the chosen master has failed a call, so that the next goes elsewhere.
func (m *Conn) markFailed(c *resolver.Choice, err error) {
	m.cluster.CompareAndSwap(0, dfserr.RedirectOf(err).Cluster)
	m.leader.Failed(c, err)
}

// Call makes attempts until one gives an answer: success, or an error that trying again does not
// change. Attempts that end in a Backoff-class error, a broken connection or the attempt's own
// time-out are repeated until ctx ends, at the next master when the one tried does not lead or does
// not answer.
func (r Ready) Call(ctx context.Context, call Call) error {
	_, err := r.call(ctx, call)
	return err
}

// call is Call. doubt: an attempt may have reached a master without its answer reaching us.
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
			// The doubt holds also for a canceled call: a master that stops cancels its handlers.
			doubt = doubt || !errors.Is(err, dfserr.ErrNotLeader) && !rpc.IsRefused(err) && !rpc.IsForeign(err)
			m.markFailed(chosen, err)
		case m.login.shouldRetry(ctx, held, err):
			continue
		case dfserr.ClassOf(err) != dfserr.Backoff:
			m.answered(chosen)
			return doubt, err
		}
		if last == nil || !rpc.IsRefused(err) { // where another one runs, the cluster does
			last = err
		}
		m.failed.Store(&err)
		if err := pause.Wait(ctx); err != nil {
			return doubt, m.GaveUp(err, last)
		}
	}
}

// Once makes one attempt, for callers that have another way when it fails.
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

// expectedCluster returns the cluster that a master must be of, 0 for any: that of an address which the
// client was told by others, where another cluster may be by now. Certificates say so by
// themselves.
func (m *Conn) expectedCluster(addr string) dfs.ServerID {
	if slices.Contains(m.cfg.Addrs, addr) {
		return 0
	}
	return m.ownCluster()
}

// ownCluster returns the client's cluster as masters compare it on plain connections, 0 where there are
// certificates.
func (m *Conn) ownCluster() dfs.ServerID {
	if m.cfg.Member != nil {
		return 0
	}
	return dfs.ServerID(m.cluster.Load())
}

// callConn is a connection on which requests show their permits, and whose replies are noted.
type callConn struct {
	grpc.ClientConnInterface
	m *Conn
}

// Invoke makes a unary call.
func (l callConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	limited := l.m.Permits.needed()
	if limited {
		l.m.Permits.attach(req)
	}
	if err := l.ClientConnInterface.Invoke(ctx, method, req, reply, opts...); err != nil {
		return err
	}
	if r, ok := reply.(interface{ GetIndex() uint64 }); ok {
		l.m.observe(r.GetIndex())
	}
	if r, ok := reply.(interface{ GetClusterId() uint64 }); ok {
		l.m.cluster.CompareAndSwap(0, r.GetClusterId())
	}
	l.m.learn(reply)
	if limited {
		l.m.Permits.learn(req, reply)
	}
	return nil
}

// observe notes the index of a reply.
func (m *Conn) observe(index uint64) {
	for {
		old := m.seen.Load()
		if index <= old || m.seen.CompareAndSwap(old, index) {
			return
		}
	}
}

// Seen returns the index that reads must reflect, so that this client sees no state that is older
// than one it has seen.
func (m *Conn) Seen() uint64 { return m.seen.Load() }

// answered notes that an attempt got an answer.
func (m *Conn) answered(c *resolver.Choice) {
	m.leader.Answered(c)
	if m.failed.Load() != nil {
		m.failed.Store(nil)
	}
}

// LastFailure returns why the latest attempt of a call got no answer, nil when it got one.
func (m *Conn) LastFailure() error {
	if err := m.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// Probe sends a health probe to the master at an address, as resolver.Resolver.Probe does.
func (m *Conn) Probe(ctx context.Context, addr string) error { return m.leader.Probe(ctx, addr) }

// GaveUp says why something ended without an answer, by the end of its context and the last failure
// before that. When time ran out it is the failure that counts.
func (m *Conn) GaveUp(ctxErr, last error) error {
	if last == nil || errors.Is(ctxErr, context.Canceled) {
		return ctxErr
	}
	if m.leader.Elsewhere(m.leader.Choose(), last) {
		return m.leader.NoLeader(last)
	}
	return fmt.Errorf("gave up: %w", last)
}

// Refused reports whether an error is a master's answer that a change was not made, rather than the
// lack of one.
func Refused(err error) bool {
	return dfserr.ClassOf(err) == dfserr.GiveUp && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) &&
		!errors.Is(err, dfserr.ErrUnknownSession)
}
