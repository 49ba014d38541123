package callauth

import (
	"math"

	"dfs/internal/auth"
	dfsv1 "dfs/proto/dfs/v1"
)

// limitCapabilities restricts a process's capabilities to the ids for which its machine may act
// anyway (docs/design/security.md).
func limitCapabilities(u auth.Users, who *dfsv1.Caller) {
	c := who.GetCapabilities()
	switch {
	case c == nil, u.Everybody():
	case u.Groups != nil: // every caller is mapped to one user
		who.Capabilities = nil
	default:
		groups := u.Within
		if groups == nil {
			groups = []auth.Range{{First: 1, Last: math.MaxUint32}}
		}
		c.Users, c.Given = overlap(c.GetUsers(), auth.Range{First: u.First, Last: u.Last}), overlap(c.GetGiven(), groups...)
	}
}

// overlap returns the intersection of two lists of ranges.
func overlap(list []*dfsv1.IDRange, others ...auth.Range) (out []*dfsv1.IDRange) {
	for _, r := range list {
		for _, o := range others {
			if from, to := max(r.GetFirst(), o.First), min(r.GetLast(), o.Last); from <= to {
				out = append(out, &dfsv1.IDRange{First: from, Last: to})
			}
		}
	}
	return out
}
