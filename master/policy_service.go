package master

import (
	"context"

	"dfs/master/internal/service/policy"
	dfsv1 "dfs/proto/dfs/v1"
)

// The methods of masterService for storage policies.

func (s masterService) SetPolicy(ctx context.Context, r *dfsv1.SetPolicyRequest) (*dfsv1.SetPolicyReply, error) {
	return forward(ctx, s.Master, r, policiesOf, (*policy.Service).SetPolicy)
}

func (s masterService) GetPolicy(ctx context.Context, r *dfsv1.GetPolicyRequest) (*dfsv1.GetPolicyReply, error) {
	return forward(ctx, s.Master, r, policiesOf, (*policy.Service).GetPolicy)
}

func (s masterService) ListPolicies(ctx context.Context, r *dfsv1.ListPoliciesRequest) (*dfsv1.ListPoliciesReply, error) {
	return forward(ctx, s.Master, r, policiesOf, (*policy.Service).ListPolicies)
}

func (s masterService) PolicyStatus(ctx context.Context, r *dfsv1.PolicyStatusRequest) (*dfsv1.PolicyStatusReply, error) {
	return forward(ctx, s.Master, r, policiesOf, (*policy.Service).PolicyStatus)
}
