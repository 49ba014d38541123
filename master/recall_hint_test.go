package master

import (
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/internal/service/meta"
	dfsv1 "dfs/proto/dfs/v1"
)

// after returns how long a call takes.
func after(f func()) time.Duration {
	begun := time.Now()
	f()
	return time.Since(begun)
}

func (w *world) chmod(name string, mode uint32) error {
	_, err := w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path(name), Mode: &mode})
	return err
}

// openCaching opens a session of a caching client that then falls silent.
func (w *world) openCaching() dfs.SessionID {
	w.t.Helper()
	r, err := w.client.OpenSession(w.ctx(), &dfsv1.OpenSessionRequest{Client: "mount", Nonce: 1000, Caches: true})
	if err != nil {
		w.t.Fatal(err)
	}
	return dfs.SessionID(r.GetSession())
}

// atOnce is far less than the time in which leases of an earlier term expire.
const atOnce = 100 * time.Millisecond

// A dead mount delays only those replies of a new master that reveal changes.
func TestAnswersAfterARestart(t *testing.T) {
	suite.Long(t)
	for name, kill := range map[string]bool{"closed": false, "killed": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.create("f")
				w.openCaching()
				time.Sleep(2 * meta.RecalledEvery)
				w.restart(kill)
				if d := after(func() { w.mustStat("/f") }); d > atOnce {
					t.Errorf("the first stat took %v", d)
				}
				if d := after(func() {
					if _, err := w.openFile(path("/f"), false); err != nil {
						t.Error(err)
					}
				}); d > atOnce {
					t.Errorf("the first open took %v", d)
				}
				if d := after(func() {
					if err := w.chmod("/f", 0o600); err != nil {
						t.Error(err)
					}
				}); d < dfs.CacheWait-time.Second || d > dfs.CacheWait {
					t.Errorf("the first change took %v, and the mount may still have had the file in its cache", d)
				}
			})
		})
	}
}

// A change that the previous term had not revealed yet stays hidden until no cache can contradict
// it, both from readers and from a retry of the call.
func TestLateChangeAfterARestart(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		id := dfs.InodeID(w.create("f").GetAttr().GetInode())
		w.create("g")
		w.closeFile(uint64(id), true)
		mount := w.openCaching()
		l, err := w.m.lead()
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := l.Coherence.Attach(mount, 1, nil, time.Now()); err != nil {
			t.Fatal(err)
		}
		if !l.meta.Lease(mount, id, l.FSM.Applied()) {
			t.Fatal("the script is wrong: no lease")
		}
		mode, h := uint32(0o600), w.header()
		chmod := func() error {
			_, err := w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: h, Ref: path("/f"), Mode: &mode})
			return err
		}
		failed := make(chan struct{})
		go func() {
			defer close(failed)
			if chmod() == nil {
				t.Error("the change was answered although a mount may still have the old mode in its cache")
			}
		}()
		synctest.Wait()
		time.Sleep(2 * meta.RecalledEvery)
		w.restart(true)
		<-failed
		if d := after(func() { w.mustStat("/g") }); d > atOnce {
			t.Errorf("the first stat of another file took %v", d)
		}
		repeated := make(chan time.Duration)
		go func() {
			repeated <- after(func() {
				if err := chmod(); err != nil {
					t.Error(err)
				}
			})
		}()
		if d := after(func() { w.mustStat("/f") }); d < dfs.CacheWait-time.Second || d > dfs.CacheWait {
			t.Errorf("the first stat took %v", d)
		}
		if d := <-repeated; d < dfs.CacheWait-time.Second || d > dfs.CacheWait {
			t.Errorf("the repetition took %v", d)
		}
	})
}
