package objects

import (
	"context"
	"errors"

	"dfs/client"
)

// Expiry returns the clauses of the bucket's expiry rule, if it has one. Those of a paused rule are
// disabled.
func (b Bucket) Expiry(ctx context.Context) ([]client.ExpiryClause, error) {
	if err := b.CheckAccess(ctx); err != nil {
		return nil, err
	}
	return b.expiryOf(ctx, "")
}

func (b Bucket) expiryOf(ctx context.Context, dirKey string) (clauses []client.ExpiryClause, _ error) {
	err := briefly(ctx, func(ctx context.Context) error {
		rule, err := b.FS.Admin().ExpiryRule(ctx, b.path(dirKey))
		for _, c := range rule.Clauses {
			c.Disabled = c.Disabled || rule.Paused != ""
			clauses = append(clauses, c)
		}
		return err
	})
	return clauses, unlessTooOld(err)
}

// SetExpiry replaces the bucket's expiry rule, or removes it if there are no clauses. user is the
// name of the request's user.
func (b Bucket) SetExpiry(ctx context.Context, user string, clauses []client.ExpiryClause) error {
	if err := b.Check(ctx); err != nil {
		return err
	}
	return briefly(ctx, func(ctx context.Context) error {
		if len(clauses) == 0 {
			return unlessTooOld(b.FS.Admin().RemoveExpiry(ctx, b.dir))
		}
		return b.FS.Admin().SetExpiry(ctx, b.dir, clauses, client.ExpiryOptions{TrashUser: user})
	})
}

// unlessTooOld drops the error of a cluster that cannot have expiry rules yet.
func unlessTooOld(err error) error {
	if errors.Is(err, client.ErrUnsupported) {
		return nil
	}
	return err
}
