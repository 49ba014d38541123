package shell

import (
	"context"

	"dfs/client"
)

// History returns the status of the cluster's history, for a hint beside a command's result. It
// returns nil if history is off, and after an error, because the result stands without the hint.
func (sh *Shell) History(ctx context.Context) *client.HistoryReport {
	report, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return nil
	}
	return report.History()
}
