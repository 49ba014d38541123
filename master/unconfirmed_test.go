package master

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

// A client's trust in its cache says nothing about a leader other than the one that renews it. That
// other leader may have been deposed long ago.
func TestOnlyTheLeaderOfAStreamAnswersAlone(t *testing.T) {
	inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
		for stream, want := range []bool{false, true, false} { // This leader has stream 1.
			if got := w.l.mayAnswerAlone(&dfsv1.GetAttrRequest{Session: w.session, Stream: uint64(stream)}); got != want {
				t.Errorf("the leader answers alone for stream %d: %v, want %v", stream, got, want)
			}
		}
	})
}
