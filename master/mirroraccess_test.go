package master

import (
	"testing"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// The table of methods checks the sender's role, but not the caller for whom it acts.
func TestConfinedCallerChangesNoMirror(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.place(0, "/d/f")
		_, err := w.client.ChangeMirror(w.ctx(), &dfsv1.ChangeMirrorRequest{
			Header: w.headerOf(&dfsv1.Caller{Uid: 1000, Within: []byte("/d")}), Ref: path("/d"), Step: &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_DEMOTE},
		})
		wantErr(t, "a demotion", err, dfserr.ErrNotPermitted)
	})
}
