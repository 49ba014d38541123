package health

import (
	"fmt"
	"math"
	"strconv"

	"dfs/client"
	"dfs/internal/wording"
)

// quotas warns of directories that have used 90 % of a limit. The report names them only for
// administrators and monitors.
func (v *Verdict) quotas(r *client.ClusterReport) {
	if r.QuotasNearlyFull == 0 {
		return
	}
	what := wording.Count(r.QuotasNearlyFull, "quota") + " at least 90 % full"
	var names []string
	for _, q := range r.FullestQuotas {
		names = append(names, fmt.Sprintf("%s at %s", strconv.Quote(q.Path), fuller(q)))
	}
	if len(names) > 0 {
		what += " (" + abbreviate(names) + ")"
	}
	v.add(quotasNearlyFull, r.QuotasNearlyFull, what, "",
		Step{"Delete files in these directories, or raise their limits with 'dfs quota set'. List the quotas as an administrator.", "dfs quota ls"})
}

// fuller describes the use of the limit of which a directory has used more.
func fuller(q client.Quota) string {
	share := func(used, limit int64) float64 { return float64(used) / float64(max(1, limit)) }
	if q.SpaceLimit == client.NoLimit || q.NameLimit != client.NoLimit && share(q.Names, q.NameLimit) > share(q.Space, q.SpaceLimit) {
		return UsedPercent(q.Names, q.NameLimit) + " % of its names"
	}
	return UsedPercent(q.Space, q.SpaceLimit) + " % of its space"
}

// UsedPercent formats the used share of a limit. It rounds down, so that only a full one shows 100.
func UsedPercent(used, limit int64) string {
	if limit == 0 {
		return "100"
	}
	return fmt.Sprintf("%.0f", math.Floor(float64(used)*100/float64(limit)))
}
