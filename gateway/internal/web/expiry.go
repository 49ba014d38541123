package web

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"dfs/client"
	"dfs/internal/trash"
)

// expiryRule is a directory's rule, as the pages show it.
type expiryRule struct {
	client.ExpiryRule
	User string // as whom it acts
	Link string // URL of the directory
}

func (q *request) expiryRule(r client.ExpiryRule) expiryRule {
	return expiryRule{r, q.d.cfg.Names.User(r.UID), q.link("/files", r.Path)}
}

// stopped reports whether the leader's report counts the rule. It omits those that rest in a trash.
func (r expiryRule) stopped() bool {
	return (r.Paused != "" || r.Failure != "") && !strings.Contains(r.Path+"/", "/"+trash.Dir+"/")
}

// expiryOf returns a directory's own rule. It returns nil if there is none, or the leader does not
// tell.
func (q *request) expiryOf(ctx context.Context, dir string) *expiryRule {
	r, err := q.FS.Admin().ExpiryRule(ctx, dir)
	if err != nil || len(r.Clauses) == 0 {
		return nil
	}
	return new(q.expiryRule(r))
}

// ownExpiryRules returns the rules of the user's directories, by path. Root owns all.
func (q *request) ownExpiryRules(ctx context.Context) (own []expiryRule, _ error) {
	rules, err := q.FS.Admin().ExpiryRules(ctx)
	for _, r := range rules {
		if within(r.Path, q.Path) {
			own = append(own, q.expiryRule(r))
		}
	}
	slices.SortFunc(own, func(a, b expiryRule) int { return cmp.Compare(a.Path, b.Path) })
	return own, err
}
