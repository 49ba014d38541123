package restore

import (
	"errors"
	"testing"

	"dfs/internal/dfserr"
)

// TestLaterStreams: a master that was being restored logged an error for each stream that a waiting
// client opened, several a second.
func TestLaterStreams(t *testing.T) {
	desc := refusingDesc(func() error { return dfserr.Errorf(dfserr.ErrSafeMode, "later") })
	if len(desc.Streams) == 0 {
		t.Fatal("no streams")
	}
	for _, s := range desc.Streams {
		if err := s.Handler(nil, nil); !errors.Is(err, dfserr.ErrSafeMode) {
			t.Errorf("%s: %v, which the server does not know", s.StreamName, err)
		}
	}
}
