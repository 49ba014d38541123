package master

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/internal/replica/replicas"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestRevertGoesOn interrupts a revert after each of its steps, as when the master dies. A retry
// finishes it, and a server that returns with newer data before the last step still counts.
func TestRevertGoesOn(t *testing.T) {
	suite.Long(t)
	for done := range 4 {
		for _, test := range []string{"repeated", "master restarted", "newer one is back"} {
			t.Run(fmt.Sprintf("%d steps, %s", done, test), func(t *testing.T) {
				inBubble(t, func(t *testing.T, w *world) {
					w.addServers(3)
					defer w.keepAlive(w.session)()
					ino, c := w.newChunk("f", 10)
					if err := w.commit(ino, c, 10, true); err != nil {
						t.Fatal(err)
					}
					newer, other, older := ids(c)[0], ids(c)[1], ids(c)[2]
					w.server(older).kill()
					c = w.reportFailure(c, older, newer, false)
					w.write(c, 20)
					w.server(newer).kill()
					w.server(other).kill()
					w.server(older).back()
					time.Sleep(2 * time.Minute)

					l, err := w.m.lead()
					if err != nil {
						t.Fatal(err)
					}
					for _, servers := range [][]uint64{{newer, other, older}, nil, {older}}[:done] {
						now := w.config(ino, 0)
						cmd := &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: &dfsv1.ReconfigureCommand{
							Chunk:         now.GetChunk(),
							ExpectVersion: now.GetVersion(), Replicas: servers,
						}}}
						if servers == nil {
							cmd.Op = &dfsv1.Command_CutDone{CutDone: &dfsv1.CutDoneCommand{Chunk: now.GetChunk(), InStepVersion: now.GetVersion()}}
						}
						if _, err := l.Propose(w.ctx(), cmd); err != nil {
							t.Fatal(err)
						}
					}
					switch test {
					case "master restarted":
						w.restart(true)
						time.Sleep(2 * time.Minute)
					case "newer one is back":
						w.server(newer).back()
						time.Sleep(time.Minute)
					}
					r, err := w.client.Revert(w.ctx(), &dfsv1.RevertRequest{Caller: &dfsv1.Caller{}, Ref: path("/f")})
					if err != nil || slices.ContainsFunc(r.GetChunks(), func(c *dfsv1.RevertReply_Chunk) bool { return c.GetRefusal() != "" }) {
						t.Fatalf("%v, %v", r, err)
					}
					reached := ids(w.config(ino, 0))
					want := []uint64{older}
					if test == "newer one is back" && done < 3 {
						want = []uint64{newer}
					}
					if !slices.Contains(reached, want[0]) || len(r.GetChunks()) > 0 && !slices.Equal(reached, want) {
						t.Errorf("the chunk is on %d, want %d: %v", reached, want, r)
					}
					if l, err = w.m.lead(); err != nil {
						t.Fatal(err)
					}
					if again, refusal, err := l.replicas.Revert(w.ctx(), dfs.ChunkID(c.GetChunk()), replicas.RevertOptions{}); again != nil || refusal != "" || err != nil {
						t.Errorf("once more: %v %s %v", again, refusal, err)
					}
				})
			})
		}
	}
}

// TestRevertRefused says why, and what to do.
func TestRevertRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		defer w.keepAlive(w.session)()
		ino, c := w.newChunk("f", 10)
		if err := w.commit(ino, c, 10, true); err != nil {
			t.Fatal(err)
		}
		revert := func() string {
			t.Helper()
			r, err := w.client.Revert(w.ctx(), &dfsv1.RevertRequest{Caller: &dfsv1.Caller{}, Ref: path("/f")})
			if err != nil || len(r.GetChunks()) > 1 {
				t.Fatalf("%v, %v", r, err)
			}
			if len(r.GetChunks()) == 0 {
				return ""
			}
			return r.GetChunks()[0].GetRefusal()
		}
		if refusal := revert(); refusal != "" || len(ids(w.config(ino, 0))) != 3 {
			t.Errorf("the chunk is whole: %q, on %d", refusal, ids(w.config(ino, 0)))
		}
		for _, id := range ids(c) {
			w.server(id).kill()
		}
		time.Sleep(10 * time.Second)
		if refusal := revert(); !strings.Contains(refusal, "try again when it has been down for 1m0s") {
			t.Errorf("all are away: %q", refusal)
		}
		time.Sleep(2 * time.Minute)
		if refusal := revert(); !strings.Contains(refusal, "no reachable chunkserver has a replica of it. Start ") {
			t.Errorf("all are dead: %q", refusal)
		}
		if now := w.config(ino, 0); now.GetVersion() != c.GetVersion() {
			t.Errorf("the chunk has changed: %v", now)
		}
		w.server(ids(c)[1]).back()
		w.eventually("the chunk", time.Minute, func() bool { return revert() == "" })
	})
}
