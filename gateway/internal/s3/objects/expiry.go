package objects

import (
	"context"
	"slices"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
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
	return clauses, err
}

// SetExpiry replaces the bucket's expiry rule, or removes it if there are no clauses. user is the
// name of the request's user.
func (b Bucket) SetExpiry(ctx context.Context, user string, clauses []client.ExpiryClause) error {
	if err := b.Check(ctx); err != nil {
		return err
	}
	return briefly(ctx, func(ctx context.Context) error {
		if len(clauses) == 0 {
			return b.FS.Admin().RemoveExpiry(ctx, b.dir)
		}
		if err := b.checkDisabling(ctx, clauses); err != nil {
			return err
		}
		return b.FS.Admin().SetExpiry(ctx, b.dir, clauses, client.ExpiryOptions{TrashUser: user})
	})
}

// checkDisabling refuses to disable a clause that reads as disabled only because its rule is
// paused. A tool that stores what it has read sends the same request as a user who wants the clause
// off, and keeping the clause enabled would delete that user's files when the rule resumes.
func (b Bucket) checkDisabling(ctx context.Context, clauses []client.ExpiryClause) error {
	if !slices.ContainsFunc(clauses, func(c client.ExpiryClause) bool { return c.Disabled }) {
		return nil
	}
	rule, err := b.FS.Admin().ExpiryRule(ctx, b.dir)
	if err != nil || rule.Paused == "" {
		return err
	}
	for _, c := range clauses {
		enabled := func(old client.ExpiryClause) bool {
			return !old.Disabled && old.Name == c.Name && old.Prefix == c.Prefix
		}
		if c.Disabled && !slices.Contains(rule.Clauses, c) && slices.ContainsFunc(rule.Clauses, enabled) {
			return s3err.New(s3err.InvalidRequest,
				"The rule %q reads as Disabled because it is paused: %s. Put it as Enabled to resume it, or leave it out to delete it.", c.Name, rule.Paused)
		}
	}
	return nil
}
