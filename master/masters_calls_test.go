package master

import (
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/master/internal/service/group"
)

// A single master redirects no caller while it starts. It may be a clone, and the original may
// still run at the address in its state.
func TestSingleMasterNamesNoAddress(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.eventually("its record", time.Minute, func() bool {
			all := w.m.group.Addresses()
			return len(all) == 1 && !group.Hostless(all[w.m.dir.Identity.Node].GetAddr())
		})
		if named := dfserr.RedirectOf(w.m.group.NotLeader()).Masters; len(named) > 0 {
			t.Errorf("it names %q", named)
		}
	})
}
