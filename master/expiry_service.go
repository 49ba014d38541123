package master

import (
	"context"

	"dfs/master/internal/service/expiry"
	dfsv1 "dfs/proto/dfs/v1"
)

// The methods of masterService for expiry.

func (s masterService) SetExpiry(ctx context.Context, r *dfsv1.SetExpiryRequest) (*dfsv1.SetExpiryReply, error) {
	return forward(ctx, s.Master, r, expiryOf, (*expiry.Service).SetExpiry)
}

func (s masterService) ListExpiry(ctx context.Context, r *dfsv1.ListExpiryRequest) (*dfsv1.ListExpiryReply, error) {
	return forward(ctx, s.Master, r, expiryOf, (*expiry.Service).ListExpiry)
}

func (s masterService) PlanExpiry(ctx context.Context, r *dfsv1.PlanExpiryRequest) (*dfsv1.PlanExpiryReply, error) {
	return forward(ctx, s.Master, r, expiryOf, (*expiry.Service).PlanExpiry)
}
