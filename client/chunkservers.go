package client

import (
	"context"

	dfsv1 "dfs/proto/dfs/v1"
)

// RemoveChunkserverOptions configures Admin.RemoveChunkserver.
type RemoveChunkserverOptions struct {
	DryRun bool // only check that the chunkserver can be removed
}

// RemoveChunkserver removes a permanently lost chunkserver from those that the masters know, and
// wait for after a restart, as 'dfs admin forget' does. It returns ErrRefused unless the server is
// dead and no chunk lists it. Removing an unknown server succeeds.
func (a Admin) RemoveChunkserver(ctx context.Context, id ServerID, o RemoveChunkserverOptions) error {
	return orRefusal(ask(ctx, a.c, dfsv1.MasterClient.ForgetServer, &dfsv1.ForgetServerRequest{Server: uint64(id), Plan: o.DryRun}))
}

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

// DrainOptions configures Admin.DrainChunkserver.
type DrainOptions struct {
	DryRun bool // only check that the chunkserver can be drained, and return the plan
}

// DrainChunkserver moves every replica off a chunkserver, and stops placing new ones there. It
// returns once the drain has started; ClusterReport shows how much is left. No replica is deleted
// before its replacement is complete. It returns ErrRefused if the server is not live or its
// replicas do not fit on the others, and ErrNotExist for an unknown server.
func (a Admin) DrainChunkserver(ctx context.Context, id ServerID, o DrainOptions) (MovePlan, error) {
	r, err := ask(ctx, a.c, dfsv1.MasterClient.DrainServer, &dfsv1.DrainServerRequest{Server: uint64(id), Plan: o.DryRun})
	return movePlanOf(r.GetPlan()), orRefusal(r, err)
}

// CancelDrain lets a chunkserver keep its remaining replicas, and accept new ones. It succeeds if
// the server is not draining, and returns ErrNotExist for an unknown server.
func (a Admin) CancelDrain(ctx context.Context, id ServerID) error {
	return orRefusal(ask(ctx, a.c, dfsv1.MasterClient.DrainServer, &dfsv1.DrainServerRequest{Server: uint64(id), Cancel: true}))
}

// RebalanceOptions configures Admin.Rebalance.
type RebalanceOptions struct {
	DryRun bool // only return the plan
}

// RebalancePlan estimates the effect of Admin.Rebalance. If it has no replicas, there is nothing to
// do.
type RebalancePlan struct {
	MovePlan
	FullestNow, EmptiestNow int // the chunkservers' usage before the moves, in percent
}

// Rebalance moves replicas until the chunkservers are about equally full. It returns once that has
// started; ClusterReport shows the progress. Rebalancing ends by itself. It does not resume after a
// restart of the master, so call Rebalance again then.
func (a Admin) Rebalance(ctx context.Context, o RebalanceOptions) (RebalancePlan, error) {
	r, err := ask(ctx, a.c, dfsv1.MasterClient.Rebalance, &dfsv1.RebalanceRequest{Plan: o.DryRun})
	return RebalancePlan{movePlanOf(r.GetPlan()), int(r.GetFullestPercent()), int(r.GetEmptiestPercent())}, err
}

// CancelRebalance stops rebalancing. It succeeds if none is running.
func (a Admin) CancelRebalance(ctx context.Context) error {
	_, err := ask(ctx, a.c, dfsv1.MasterClient.Rebalance, &dfsv1.RebalanceRequest{Cancel: true})
	return err
}
