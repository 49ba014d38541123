package mirrorcmd

import (
	"errors"
	"fmt"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/wording"
)

// This file tells the administrator how to continue after a failure.

// takeAsItIs is the advice for a copy that cannot return to its last round.
const takeAsItIs = "'dfs mirror rm' makes it writable as it is, and 'dfs snapshot rollback' can then return it to any of its snapshots"

// stoppedServerAdvice is for a snapshot that waits for a chunkserver, which may still be writing.
const stoppedServerAdvice = "if a chunkserver of that cluster has stopped, start it, " +
	"or repeat the command once the setting dead_after has passed, which 'dfs admin settings set' can shorten"

// tokenAdvice describes the login for a source directory.
func tokenAdvice(dir string) string {
	return "a mirror's token needs --root --read-only --path " + wording.QuoteOperand(dir) + " --mirror"
}

// advise adds the remedy to the error of a round or of its rollback.
func (s *site) advise(err error) error {
	text := cli.FirstLine(cli.WithPath(s.Shown, err).Error())
	switch {
	case errors.Is(err, client.ErrQuota):
		text += "; raise or clear the copy's quota"
	case errors.Is(err, client.ErrNoSpace):
		text += "; add space to the copy's cluster, or delete snapshots there other than that of the last round"
	case s.record.Stopped != "": // a rollback has no source that could help
	case errors.Is(err, client.ErrSourceUnreadable):
		text += "; check the link, and run 'dfs admin fsck' on this file in the source's cluster"
	case errors.Is(err, client.ErrNameTooLong):
		text += "; this tree is too deep for the copy, so move it up or delete it at the source"
	case errors.Is(err, client.ErrCopyUnreadable):
		text += "; check the copy's chunkservers"
	}
	return &cli.Refusal{Text: text, Err: err}
}

func (s *site) stoppedError() error {
	dir, use := wording.QuoteOperand(s.Shown), "'dfs mirror promote %[1]s'"
	switch {
	case s.record.Partial != nil:
		use += ", with --partial for its newest round, or 'dfs mirror rm %[1]s' to use it as it is"
	case !s.record.Unfinished:
	case s.lastRound() == "":
		use = "'dfs mirror rm %[1]s' to use it as it is, with an unfinished round"
	default: // a restored backup may be from before a promotion, and the files from after it
		use += " to return it to its last complete round, or 'dfs mirror rm %[1]s' to use it as it is"
	}
	return cli.Failuref(s.Shown, "the mirror has stopped: %s. If the copy has the better data, run %s. "+
		"To keep it in a snapshot and follow the source again, run 'dfs mirror add --adopt %s %s'",
		s.record.Stopped, fmt.Sprintf(use, dir), wording.Quote(s.record.Source.Address), dir)
}
