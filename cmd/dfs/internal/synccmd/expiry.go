package synccmd

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/client"
)

// An expiry rule deletes copies without a change of the destination's record, so an incremental run
// must not follow a diff there.

// findExpiry returns the directory of a rule that can delete files in the destination, or "". It
// knows only the command's own cluster, and the rules that the caller may see. A paused rule
// counts, because it may have deleted files before its pause.
func (s *syncJob) findExpiry(ctx context.Context) (string, error) {
	top := s.Guard.PathInOwnCluster(ctx, s.to, nil)
	if top == "" {
		return "", nil
	}
	top = strings.TrimSuffix(top, "/") + "/"
	rules, err := s.sh.FS.Admin().ExpiryRules(ctx)
	if err != nil {
		return "", err
	}
	rules = slices.DeleteFunc(rules, func(r client.ExpiryRule) bool { return !strings.HasPrefix(r.Path, top) })
	for dir := path.Clean(top); ; dir = path.Dir(dir) { // the nearest rule hides those above it
		rule, err := s.sh.FS.Admin().ExpiryRule(ctx, dir)
		if err != nil && !errors.Is(err, fs.ErrPermission) && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		if rules = append(rules, rule); len(rule.Clauses) > 0 || dir == "/" {
			break
		}
	}
	for _, rule := range rules {
		for _, c := range rule.Clauses {
			from := strings.TrimSuffix(rule.Path, "/") + "/" + c.Prefix
			if !c.Disabled && (strings.HasPrefix(from, top) || strings.HasPrefix(top, from)) {
				return rule.Path, nil
			}
		}
	}
	return "", nil
}
