package mirrorcmd

import (
	"fmt"
	"path"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
)

// This file describes a round that has left entries outdated.

const outdatedAdvice = "repair, move or delete each one at the source, where 'dfs admin fsck' lists the unreadable files"

func outdatedCount(p *client.PartialRound) string {
	if len(p.Outdated) == 1 {
		return "1 outdated entry"
	}
	return fmt.Sprint(len(p.Outdated), " outdated entries")
}

// outdatedLines returns a sentence for each outdated entry.
func (s *site) outdatedLines() (lines []string) {
	for _, e := range s.base().Outdated {
		lines = append(lines, fmt.Sprintf("Outdated: %s %s.", path.Join(s.Path, e.Path), e.Reason))
	}
	return lines
}

// partialObject returns the JSON form of the partial round.
func (s *site) partialObject() shell.Object {
	var entries []shell.Object
	for _, e := range s.record.Partial.Outdated {
		entries = append(entries, shell.Object{"reason": e.Reason}.WithPath("path", path.Join(s.Path, e.Path)))
	}
	o := shell.Object{"snapshot": s.newestRound(), "outdated": entries}
	if at := s.record.Partial.Synced; !at.IsZero() {
		o["synced"] = at.UTC().Format(time.RFC3339)
	}
	return o
}
