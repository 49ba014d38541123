package master

import (
	"fmt"
	"strings"
	"testing"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

func (w *world) forget(s *fakeServer) string {
	w.t.Helper()
	r, err := w.client.ForgetServer(w.ctx(), &dfsv1.ForgetServerRequest{Server: s.id})
	if err != nil {
		w.t.Fatal(err)
	}
	return r.GetRefusal()
}

// After chunkservers were replaced, a starting master waits for the lost ones unless they have been
// forgotten.
func TestForgottenServersAreNotWaitedFor(t *testing.T) {
	for _, forget := range []bool{false, true} {
		t.Run(fmt.Sprintf("forgotten: %t", forget), func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.addServers(7)
				for _, s := range w.servers[:4] {
					s.kill()
				}
				time.Sleep(2 * time.Minute)
				for _, s := range w.servers[:4] {
					if r, err := w.client.ForgetServer(w.ctx(), &dfsv1.ForgetServerRequest{Server: s.id, Plan: true}); err != nil || r.GetRefusal() != "" {
						t.Fatalf("server %d cannot be forgotten: %v, %v", s.id, r, err)
					}
					if !forget {
						continue
					}
					for range 2 { // the answer may have been lost
						if refusal := w.forget(s); refusal != "" {
							t.Fatalf("server %d: %s", s.id, refusal)
						}
					}
				}
				w.restart(true)
				time.Sleep(10 * time.Second)
				if r := w.report(); r.GetSafeMode() == forget || len(r.GetServers()) == 7 == forget {
					t.Fatalf("10 s after the start: %v", r)
				}
				back := w.servers[0]
				back.back()
				w.eventually("registration of one that is back", 40*time.Second, func() bool { return back.serving() && !w.report().GetSafeMode() })
			})
		})
	}
}

func TestForgetRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(4)
		defer w.keepAlive(w.session)()
		ino, c := w.newChunk("f", 10)
		if err := w.commit(ino, c, 10, true); err != nil {
			t.Fatal(err)
		}
		refused := func(s *fakeServer, why string) {
			t.Helper()
			if refusal := w.forget(s); !strings.Contains(refusal, why) {
				t.Fatalf("server %d: refused with %q, want %q", s.id, refusal, why)
			}
		}
		first := w.server(ids(c)[0])
		refused(first, "it is live")
		first.kill()
		time.Sleep(10 * time.Second)
		refused(first, "declares it dead after 1m0s")
		w.eventually("a replica in its place", 3*time.Minute, func() bool { return w.report().GetServers()[first.id-1].GetState() == "dead" && w.healed() })
		if refusal := w.forget(first); refusal != "" {
			t.Fatal(refusal)
		}
		// With two chunkservers left there is no place for a third replica, and with none only dead
		// ones have the chunk.
		list := ids(w.config(ino, 0))
		w.server(list[0]).kill()
		w.server(list[1]).kill()
		w.server(list[2]).kill()
		time.Sleep(2 * time.Minute)
		refused(w.server(list[2]), "1 of its chunks have no replica")
		w.server(list[0]).back()
		time.Sleep(time.Second)
		refused(w.server(list[2]), "1 of its chunks have not been re-replicated")
	})
}
