package masters

import (
	"context"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Barrier is what must hold of a client's earlier work before a call goes on (docs/caching.md).
type Barrier uint8

// The promises.
const (
	Replicated  Barrier = 1             // the replicas have the bytes
	Logged            = Replicated | 2    // and the masters have small files, if only as intents
	Committed    Barrier = 4             // the masters have committed names and small files
	Flushed         = Replicated | Committed // both
)

// Includes reports whether q holds where p does.
func (p Barrier) Includes(q Barrier) bool { return p&q == q }

// Ready makes calls. There is none without Await, so that no call can forget to wait for what it
// depends on.
type Ready struct{ m *Conn }

// Await waits until a promise holds of what the client has done to some inodes, to all if none is
// named.
func (m *Conn) Await(ctx context.Context, p Barrier, about ...dfs.InodeID) (Ready, error) {
	err := m.holder.Await(ctx, p, about...)
	if err == nil && m.stopped.Load() {
		err = dfserr.Errorf(dfserr.ErrClosed, "client")
	}
	return Ready{m}, err
}

// NoBarrier is Await for calls that depend on nothing that the client does by itself.
func (m *Conn) NoBarrier() Ready { return Ready{m} }

// Ask makes a call that may be repeated, after Await.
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
func Ask[Q, R any](ctx context.Context, m *Conn, p Barrier, method func(dfsv1.MasterClient, context.Context, Q, ...grpc.CallOption) (R, error), req Q, about ...dfs.InodeID) (reply R, err error) {
	err = m.Ask(ctx, p, func(ctx context.Context, c dfsv1.MasterClient) (err error) {
		reply, err = method(c, ctx, req)
		return err
	}, about...)
	return reply, err
}
