package gc

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestUnheardSessionsAreRecorded lets two sessions expire that have not reached this leader. A file
// that has never had a name is kept only if one of them was a mount's.
func TestUnheardSessionsAreRecorded(t *testing.T) {
	for name, want := range map[string]struct {
		level             uint32
		mounts            bool
		unlinked, unnamed int
		recorded          bool
	}{
		"mounts":               {fsm.LevelKeptForUnheard, true, 2, 1, true},
		"uploaders":            {fsm.LevelKeptForUnheard, false, 2, 0, true},
		"beside older masters": {fsm.LevelKeptForUnheard - 1, true, 2, 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			withCollector(t, func(t *testing.T, c *Collector) {
				c.Level = want.level
				sessions, owner := map[dfs.SessionID]string{}, uint64(0)
				for range 2 {
					owner = c.commit(t, &dfsv1.Command{Op: &dfsv1.Command_OpenSession{OpenSession: &dfsv1.OpenSessionCommand{Caches: want.mounts}}}).GetSession()
					sessions[dfs.SessionID(owner)] = ""
				}
				unlinked := c.create(t, "f", 0o100644)
				c.remove(t, "f")
				unnamed, err := c.Propose(t.Context(), &dfsv1.Command{
					Header: &dfsv1.MutationHeader{Caller: &dfsv1.Caller{}, Session: owner, Seq: 1},
					Op:     &dfsv1.Command_Create{Create: &dfsv1.CreateRequest{Parent: &dfsv1.Ref{Path: []byte("/")}, Mode: 0o100644, Unnamed: true}},
				})
				if err != nil {
					t.Fatal(err)
				}
				c.sessions.Load(sessions)
				time.Sleep(c.sessions.TTL())
				for id := range sessions {
					if _, err := c.OrphansOf(t.Context(), id); err != nil {
						t.Fatal(err)
					}
				}
				c.wantKept(t, dfs.InodeID(unlinked), want.unlinked, want.recorded)
				c.wantKept(t, dfs.InodeID(unnamed.GetAttr().GetInode()), want.unnamed, want.recorded)
			})
		})
	}
}

// wantKept checks for how many clients this leader keeps an orphan, and whether the state says so.
func (c *Collector) wantKept(t *testing.T, inode dfs.InodeID, clients int, recorded bool) {
	t.Helper()
	v, err := c.View()
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	o, ok, err := v.Orphan(inode)
	if got := c.inherited(inode, o).Clients; !ok || err != nil || got != clients || (int(o.KeptFor) == clients) != recorded {
		t.Errorf("orphan %d is kept for %d clients, and recorded for %d: %v", inode, got, o.KeptFor, err)
	}
}
