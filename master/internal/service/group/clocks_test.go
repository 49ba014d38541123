package group

import (
	"testing"

	"dfs/master/internal/term"
)

// A machine had one vote for each spelling of its host.
func TestOneVoteForAllSpellings(t *testing.T) {
	for addr, own := range map[string]string{"M1:2": "m1:1", "localhost:2": "127.0.0.1:1", "[::1]:2": "m1:1"} {
		if got := voterOf(addr, own); got != term.OwnMachine {
			t.Errorf("at %s, %s votes as %q", own, addr, got)
		}
	}
}
