package health

import (
	"cmp"
	"strconv"

	"dfs/client"
	"dfs/internal/wording"
)

// expiry warns of expiry rules that are paused or have failed. The report names them only for
// administrators and monitors.
func (v *Verdict) expiry(r *client.ClusterReport) {
	if r.ExpiryRulesStopped == 0 {
		return
	}
	what := wording.Count(r.ExpiryRulesStopped, "expiry rule") + " stopped"
	var names []string
	for _, rule := range r.StoppedExpiryRules {
		names = append(names, strconv.Quote(rule.Path)+": "+strconv.Quote(cmp.Or(rule.Paused, rule.Failure)))
	}
	if len(names) > 0 {
		what += " (" + abbreviate(names) + ")"
	}
	v.add(expiryStopped, r.ExpiryRulesStopped, what, "",
		Step{"Old files stay meanwhile. List the rules with the reasons as root. Their owners can then end a pause with 'dfs expire --resume DIR', or remove the rule.", "dfs expire"})
}
