package reconcile

import (
	"fmt"
	"testing"

	"dfs/client"
	"dfs/internal/dfserr"
)

func TestNeedsNewInode(t *testing.T) {
	for _, c := range []struct {
		name string
		err  error
		want bool
	}{
		{"a primary that only waits", dfserr.ErrBusy, false},
		{"the copy's length is unknown", dfserr.ErrLengthUnknown, true},
		{"the source's length is unknown", fmt.Errorf("%w: %w", client.ErrSourceUnreadable, dfserr.ErrLengthUnknown), false},
		{"a lost chunk of the copy", client.ErrCopyUnreadable, true},
	} {
		if got := needsNewInode(c.err); got != c.want {
			t.Errorf("%s: got %v", c.name, got)
		}
	}
}
