package store

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
)

// linkShare is what all background work may take of each direction of the server's link, while
// clients use any of its disks.
const linkShare = 0.5

// linkBudget divides the time of the server's link.
type linkBudget struct {
	schedule
	rate           atomic.Int64
	sent, received time.Duration // guarded by mu; as in budget
}

// SetLinkRate sets the speed of the server's link in bytes per second. With 0 nothing waits for it.
func (s *Store) SetLinkRate(rate int64) { s.link.rate.Store(rate) }

// SpendSending waits until background work may send n bytes. It fails only if ctx ends.
func (s *Store) SpendSending(ctx context.Context, share dfs.Share, n int64) error {
	return s.spendOnLink(ctx, &s.link.sent, share, n)
}

// SpendReceiving is like SpendSending, for the other direction.
func (s *Store) SpendReceiving(ctx context.Context, share dfs.Share, n int64) error {
	return s.spendOnLink(ctx, &s.link.received, share, n)
}

func (s *Store) spendOnLink(ctx context.Context, spent *time.Duration, share dfs.Share, n int64) error {
	rate := float64(s.link.rate.Load()) * linkShare
	hasClients := func(d *disk) bool { // behind a full link, their requests arrive seldom
		until := d.budget.clientsUntil.Load()
		return until > 0 && d.budget.now() < until+int64(workLinger)
	}
	if rate == 0 || share == dfs.ShareClient || share == dfs.ShareAll || !slices.ContainsFunc(s.disks, hasClients) {
		return nil
	}
	return s.link.await(ctx, spent, time.Duration(float64(n)/rate*float64(time.Second)))
}
