package masters

import (
	"context"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Barrier says how far the client's earlier write-back must have progressed before a call may
// proceed (docs/design/delegations.md).
type Barrier uint8

// The barriers.
const (
	Replicated Barrier = 1                      // the replicas have the bytes
	Logged             = Replicated | 2         // in addition, the leader has small files, at least as intents
	Committed  Barrier = 4                      // names and small files are in the Raft log
	Flushed            = Replicated | Committed // committed and replicated
)

// Includes reports whether barrier p implies barrier q.
func (p Barrier) Includes(q Barrier) bool { return p&q == q }

// Ready makes RPCs to the leader. Callers get one from Await or NoBarrier, so none can forget to
// wait for the write-back that it depends on.
type Ready struct{ m *Conn }

// Await waits until the client's earlier changes to the given inodes have passed barrier p. With no
// inodes, it covers all changes.
func (m *Conn) Await(ctx context.Context, p Barrier, about ...dfs.InodeID) (Ready, error) {
	err := m.holder.Await(ctx, p, about...)
	if err == nil && m.stopped.Load() {
		err = dfserr.Errorf(dfserr.ErrClosed, "client")
	}
	return Ready{m}, err
}

// NoBarrier returns a Ready without waiting, for calls that do not depend on write-back.
func (m *Conn) NoBarrier() Ready { return Ready{m} }

// Ask waits for a barrier, as Await does, and then makes an idempotent call.
func (m *Conn) Ask(ctx context.Context, p Barrier, call Call, about ...dfs.InodeID) error {
	r, err := m.Await(ctx, p, about...)
	if err != nil {
		return err
	}
	ctx, cancel := m.opContext(ctx)
	defer cancel()
	return r.Call(ctx, call)
}

// Ask is Conn.Ask for one request to a method such as dfsv1.MasterClient.GetAttr.
func Ask[Q, R any](
	ctx context.Context, m *Conn, p Barrier, method func(dfsv1.MasterClient, context.Context, Q, ...grpc.CallOption) (R, error),
	req Q, about ...dfs.InodeID,
) (reply R, err error) {
	err = m.Ask(ctx, p, func(ctx context.Context, c dfsv1.MasterClient) (err error) {
		reply, err = method(c, ctx, req)
		return err
	}, about...)
	return reply, err
}
