package mirrorcmd

import (
	"context"
	"path"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/async"
	"dfs/internal/wording"
)

// This file asks whether the files of a copy can be read.

// settledReport returns the cluster's report. It waits for the chunkservers to register with a new
// leader, to which all chunks look lost.
func (s *site) settledReport(ctx context.Context) (*client.ClusterReport, error) {
	for {
		report, err := s.Client.Admin().ClusterReport(ctx)
		if err != nil || !report.SafeMode {
			return report, cli.Explain(s.Shown, err)
		}
		if err := async.Sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
}

// describeDamage describes the tree's unreadable files, or returns "". Unless it must be sure, it
// searches for them only if the cluster reports such chunks.
func (s *site) describeDamage(ctx context.Context, sure bool) (string, error) {
	report, err := s.settledReport(ctx)
	if err != nil || !sure && report.Missing+report.Waiting == 0 {
		return "", err
	}
	damaged, err := s.FindDamage(ctx)
	if err != nil || len(damaged) == 0 {
		return "", err
	}
	return "has " + wording.Count(len(damaged), "unreadable file") + ", such as " + path.Join(s.Path, damaged[0].Path), nil
}
