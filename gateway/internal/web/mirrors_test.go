package web

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/onclient/health"
)

// The overview warns every user, and so must name no entry.
func TestWarningOfOutdatedEntries(t *testing.T) {
	partial := &client.PartialRound{Outdated: []client.OutdatedEntry{{Path: "secret"}}}
	report, _ := withoutDirs(client.ClusterReport{Mirrors: client.MirrorReport{Partial: 1, Examples: []client.Mirror{{Partial: partial}}}})
	if text := fmt.Sprint(health.Judge(report, nil, time.Now())); !strings.Contains(text, "1 mirror with outdated entries") || strings.Contains(text, "secret") {
		t.Error(text)
	}
}
