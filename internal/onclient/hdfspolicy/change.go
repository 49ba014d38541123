package hdfspolicy

import (
	"context"
	"path"
	"time"

	"dfs/client"
)

// defaultAfter is the idle time of a policy that one of HDFS's commands creates.
const defaultAfter = 24 * time.Hour

// ECAt returns the erasure coding policy that applies to a path. It is zero if files there stay
// replicated.
func ECAt(ctx context.Context, a client.Admin, p string) (EC, error) {
	applied, err := a.PolicyAt(ctx, p)
	if applied == nil || applied.Code == (client.Code{}) {
		return EC{}, err
	}
	return OfCode(applied.Code), nil
}

// orDefault returns an applied policy, or for nil the one that stores data as it is without any.
func orDefault(p *client.AppliedPolicy) client.Policy {
	if p == nil {
		return client.Policy{Class: client.DefaultClass, IdleClass: client.DefaultClass, After: defaultAfter}
	}
	return p.Policy
}

// setClass changes the class of new data. Idle data follows, unless it has a class of its own.
func setClass(p *client.Policy, class string) {
	if p.IdleClass == p.Class {
		p.IdleClass = class
	}
	p.Class = class
}

// SetCode gives a directory the policy that applies to it, with another code, and returns that
// policy. The zero code turns coding off. Consent to less redundancy does not pass on to a code
// with fewer parity fragments.
func SetCode(ctx context.Context, a client.Admin, dir string, code client.Code) (client.Policy, error) {
	return set(ctx, a, dir, func(p *client.Policy) {
		p.Code, p.LessRedundancy = code, p.LessRedundancy && code.Parity >= max(1, p.Code.Parity)
	})
}

// SetClass is SetCode for the class.
func SetClass(ctx context.Context, a client.Admin, dir, class string) (client.Policy, error) {
	return set(ctx, a, dir, func(p *client.Policy) { setClass(p, class) })
}

func set(ctx context.Context, a client.Admin, dir string, change func(*client.Policy)) (client.Policy, error) {
	applied, err := a.PolicyAt(ctx, dir)
	if err != nil {
		return client.Policy{}, err
	}
	p := orDefault(applied)
	change(&p)
	return p, a.SetPolicy(ctx, dir, p)
}

// UnsetCode returns the code of a directory's own policy to that of its parent. It removes the
// policy if nothing else differs from the parent's, and does nothing if there is no policy.
func UnsetCode(ctx context.Context, a client.Admin, dir string) error {
	return unset(ctx, a, dir, func(p *client.Policy, above client.Policy) {
		p.Code, p.LessRedundancy = above.Code, above.LessRedundancy
	})
}

// UnsetClass is UnsetCode for the class.
func UnsetClass(ctx context.Context, a client.Admin, dir string) error {
	return unset(ctx, a, dir, func(p *client.Policy, above client.Policy) {
		if p.IdleClass == p.Class {
			p.IdleClass = above.IdleClass
		}
		p.Class = above.Class
	})
}

func unset(ctx context.Context, a client.Admin, dir string, inherit func(p *client.Policy, above client.Policy)) error {
	own, err := a.PolicyAt(ctx, dir)
	if err != nil || own == nil || own.Inherited {
		return err
	}
	var parent *client.AppliedPolicy
	if own.Dir != "/" && own.Dir != "" { // unlike dir, it leads through no symbolic link
		if parent, err = a.PolicyAt(ctx, path.Dir(own.Dir)); err != nil {
			return err
		}
	}
	p, above := own.Policy, orDefault(parent)
	if inherit(&p, above); p == above {
		return a.UnsetPolicy(ctx, dir)
	}
	return a.SetPolicy(ctx, dir, p)
}
