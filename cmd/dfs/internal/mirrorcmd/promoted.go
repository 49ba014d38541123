package mirrorcmd

import (
	"context"
	"fmt"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
)

// This file describes what a former copy has got from its promotion.

// tookPartial reports whether the directory was promoted as of its partial round.
func (s *site) tookPartial() bool {
	return s.record.State != client.MirrorCopy && s.record.Partial != nil && !s.record.Partial.Undone
}

// leftOut describes the files that the promotion could not put back, or returns "".
func (s *site) leftOut() string {
	if s.record.State == client.MirrorCopy {
		return ""
	}
	return s.record.Failure
}

// promotionNotes says how the promoted tree differed from a complete round.
func (s *site) promotionNotes() (notes []string) {
	if s.tookPartial() {
		notes = append(notes, fmt.Sprintf("%s was promoted as of a partial round with %s.", s.Shown, outdatedCount(s.record.Partial)))
	}
	if lost := s.leftOut(); lost != "" {
		notes = append(notes, fmt.Sprintf("In %s, %s. Copy such files back from a snapshot or from the source before you fail back.", s.Shown, lost))
	}
	return notes
}

// checkPromoted warns of all that a promotion lacks, which stands in any case. It returns the words
// that go before "the source's files".
func (s *site) checkPromoted(ctx context.Context, sh *shell.Shell) string {
	notes := s.promotionNotes()
	damage, err := s.describeDamage(ctx, false)
	if damage != "" {
		notes = append(notes, fmt.Sprintf("%s %s. 'dfs admin fsck' lists them.", s.Shown, damage))
	}
	for _, note := range notes {
		sh.Notify("Warning: %s", note)
	}
	if err != nil {
		sh.Notify("Warning: run 'dfs admin fsck', because the search for unreadable files has failed: %s", err.Error())
	}
	switch {
	case len(notes) > 0:
		return "but lacks some of"
	case err != nil:
		return "but may lack some of"
	}
	return "and has"
}
