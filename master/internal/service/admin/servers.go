package admin

import (
	"context"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/repairplan"
	dfsv1 "dfs/proto/dfs/v1"
)

// ForgetServer removes a permanently lost chunkserver from the cluster.
func (a *Service) ForgetServer(ctx context.Context, r *dfsv1.ForgetServerRequest) (*dfsv1.ForgetServerReply, error) {
	refusal, err := a.cfg.Replicas.Forget(ctx, dfs.ServerID(r.GetServer()), r.GetPlan())
	return &dfsv1.ForgetServerReply{Refusal: refusal}, err
}

// DrainServer moves every replica off a chunkserver, and places no new ones there.
func (a *Service) DrainServer(ctx context.Context, r *dfsv1.DrainServerRequest) (*dfsv1.DrainServerReply, error) {
	plan, refusal, err := a.cfg.Replicas.Repairer.Mover.Drain(ctx, dfs.ServerID(r.GetServer()), changeOf(r.GetPlan(), r.GetCancel()))
	return &dfsv1.DrainServerReply{Refusal: refusal, Plan: movePlan(plan)}, err
}

// Rebalance moves replicas until the chunkservers are about equally full.
func (a *Service) Rebalance(ctx context.Context, r *dfsv1.RebalanceRequest) (*dfsv1.RebalanceReply, error) {
	now, plan, err := a.cfg.Replicas.Repairer.Mover.Rebalance(ctx, changeOf(r.GetPlan(), r.GetCancel()))
	reply := &dfsv1.RebalanceReply{Plan: movePlan(plan)}
	if now != nil {
		fullest, emptiest := now.Fill()
		reply.FullestPercent, reply.EmptiestPercent = uint32(fullest), uint32(emptiest)
	}
	return reply, err
}

func changeOf(plan, cancel bool) repairer.Change {
	switch {
	case cancel:
		return repairer.Cancel
	case plan:
		return repairer.Plan
	}
	return repairer.Begin
}

func movePlan(s *repairplan.Sketch) *dfsv1.MovePlan {
	if s == nil {
		return nil
	}
	fullest, emptiest := s.Fill()
	return &dfsv1.MovePlan{
		Replicas: s.Replicas, Bytes: s.Bytes, Targets: uint32(s.Targets()), FullestPercent: uint32(fullest), EmptiestPercent: uint32(emptiest),
	}
}
