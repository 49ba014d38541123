package testcluster

import (
	"testing"
	"time"

	"dfs/client"
)

// Nothing changes in the namespace, and nobody asks for the status.
func TestSettledTreeIsRecounted(t *testing.T) {
	withClasses(t, Config{}, onSSD+" default", func(k *classed) {
		k.set("/fast", client.Policy{Class: "ssd"})
		k.write("/fast/f")
		time.Sleep(time.Minute)
		k.kills(k.ctx, k.t, 0)
		eventually(k.t, 3*time.Minute, "a blocked policy", func() bool {
			report, err := k.c.Admin().ClusterReport(k.ctx)
			return err == nil && report.Policies.BlockedPolicies == 1
		})
	})
}
