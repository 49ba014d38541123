package testcluster

import (
	"errors"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfserr"
)

// Closing a client while the master is away waits until the master has every change that had
// returned.
func TestCloseWaits(t *testing.T) {
	for _, c := range []struct {
		name string
		away func(w *cached)
		back func(w *cached)
	}{
		{"frozen", func(w *cached) { w.cl.Net.Pause(MasterHost) }, func(w *cached) { w.cl.Net.Resume(MasterHost) }},
		{"restarted", func(w *cached) { w.must(w.cl.KillMaster(w.ctx)) }, func(w *cached) { w.must(w.cl.StartMaster(w.ctx)) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			withCaches(t, func(w *cached) {
				dir := w.own()
				w.makeFile(dir, "old", 100)
				w.makeFile(dir, "removed", 100)
				w.must(w.a.SyncDir(w.ctx, dir))
				f, _, err := w.a.OpenFile(w.ctx, nobody, w.file, true, true)
				w.must(err)
				_, err = f.TryLock(w.ctx, client.ExclusiveLock)
				w.must(err)
				w.must(w.a.Rename(w.ctx, nobody, dir, []byte("old"), dir, []byte("new")))
				w.must(w.a.Remove(w.ctx, nobody, dir, []byte("removed"), false))
				inode := w.makeFile(dir, "made", 0)
				c.away(w)
				closed := make(chan struct{})
				go func() {
					defer close(closed)
					err = w.clientA.Close()
				}()
				time.Sleep(6 * time.Second)
				c.back(w)
				<-closed
				if err != nil {
					t.Errorf("close: %v", err)
				}
				for name, want := range map[string]bool{"old": false, "new": true, "removed": false, "made": true} {
					if _, err := w.b.Lookup(w.ctx, nobody, dir, []byte(name)); (err == nil) != want || err != nil && !errors.Is(err, dfserr.ErrNotExist) {
						t.Errorf("%s: %v", name, err)
					}
				}
				if a, err := w.b.GetAttr(w.ctx, inode); err != nil || a.Nlink != 1 {
					t.Errorf("the new file: %+v, %v", a, err)
				}
				// The session's locks have ended with it.
				g, _, err := w.b.OpenFile(w.ctx, nobody, w.file, true, true)
				w.must(err)
				if _, err = g.TryLock(w.ctx, client.ExclusiveLock); err != nil {
					t.Errorf("the lock of the client that was closed: %v", err)
				}
				w.must(g.Close())
			})
		})
	}
}
