package client

import (
	"context"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// ForgetServer removes a permanently lost chunkserver from the list of servers that the master
// knows and waits for after a restart. The server must be dead, and no chunk may list it. Otherwise
// refusal explains why it stays and what to do. Forgetting an unknown server succeeds.
func (c *Client) ForgetServer(ctx context.Context, id dfs.ServerID) (refusal string, err error) {
	return c.forgetServer(ctx, &dfsv1.ForgetServerRequest{Server: uint64(id)})
}

// MayForgetServer is a dry run of ForgetServer.
func (c *Client) MayForgetServer(ctx context.Context, id dfs.ServerID) (refusal string, err error) {
	return c.forgetServer(ctx, &dfsv1.ForgetServerRequest{Server: uint64(id), Plan: true})
}

func (c *Client) forgetServer(ctx context.Context, req *dfsv1.ForgetServerRequest) (refusal string, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ForgetServer, req)
	return r.GetRefusal(), err
}

// MoveAction selects what DrainServer and Rebalance do.
type MoveAction uint8

const (
	// MoveBegin starts moving replicas.
	MoveBegin MoveAction = iota
	// MovePreview changes nothing, and only returns the plan.
	MovePreview
	// MoveCancel stops moving replicas.
	MoveCancel
)

// MovePlan estimates the effect of moving replicas.
type MovePlan struct {
	Replicas, Bytes   int64
	Targets           int // chunkservers that receive replicas
	Fullest, Emptiest int // usage afterwards, in percent, among the chunkservers that accept replicas
}

func movePlanOf(p *dfsv1.MovePlan) MovePlan {
	return MovePlan{
		Replicas: p.GetReplicas(), Bytes: p.GetBytes(), Targets: int(p.GetTargets()),
		Fullest: int(p.GetFullestPercent()), Emptiest: int(p.GetEmptiestPercent()),
	}
}

// DrainServer moves every replica off a chunkserver, and stops placing new ones there. It returns
// once the drain has started; ClusterReport shows how much is left. No replica is deleted before
// its replacement is complete. A non-empty refusal explains why nothing was done, and what to do.
// An unknown server gives ErrNotExist.
func (c *Client) DrainServer(ctx context.Context, id dfs.ServerID, action MoveAction) (plan MovePlan, refusal string, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.DrainServer, &dfsv1.DrainServerRequest{
		Server: uint64(id), Plan: action == MovePreview, Cancel: action == MoveCancel,
	})
	return movePlanOf(r.GetPlan()), r.GetRefusal(), err
}

// Rebalance moves replicas until the chunkservers are about equally full. It returns once that has
// started; ClusterReport shows the progress. fullest and emptiest are the chunkservers' current
// extremes of usage, in percent. A plan with no replicas means that there is nothing to do.
// Rebalancing ends by itself. It does not resume after a restart of the master, so call Rebalance
// again then.
func (c *Client) Rebalance(ctx context.Context, action MoveAction) (plan MovePlan, fullest, emptiest int, err error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.Rebalance, &dfsv1.RebalanceRequest{Plan: action == MovePreview, Cancel: action == MoveCancel})
	return movePlanOf(r.GetPlan()), int(r.GetFullestPercent()), int(r.GetEmptiestPercent()), err
}
