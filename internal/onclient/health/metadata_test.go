package health

import (
	"strings"
	"testing"

	"dfs/client"
)

func TestLargeMetadata(t *testing.T) {
	const gib = 1 << 30
	for name, c := range map[string]struct {
		size, free, inodes, chunks int64
		warns, inline              bool
	}{
		"an earlier release":   {0, 0, 1e6, 0, false, false},
		"small":                {gib / 100, gib / 100, 1e3, 0, false, false},
		"enough free space":    {4 * gib, 8 * gib, 1e6, 0, false, false},
		"many files":           {4 * gib, 7 * gib, 2e7, 2e7, true, false},
		"a few of many chunks": {4 * gib, 7 * gib, 1e3, 3e7, true, false},
		"inline files":         {4 * gib, 7 * gib, 1e6, 0, true, true},
	} {
		var v Verdict
		v.metadata(&client.ClusterReport{MetadataBytes: c.size, MetadataFree: c.free, Totals: client.FSStats{Inodes: c.inodes, Chunks: c.chunks}})
		if (v.Status == Warning) != c.warns || strings.Contains(v.String(), "inline") != c.inline {
			t.Errorf("%s: %v", name, v)
		}
	}
}
