package gateway

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/bubble"
)

// fakeKeeper is a master with one key, which may be away.
type fakeKeeper struct {
	mu            sync.Mutex
	away, removed bool
	checks        int
}

func (k *fakeKeeper) set(away, removed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.away, k.removed = away, removed
}

func (k *fakeKeeper) ask(ctx context.Context, checks int) (removed bool, err error) {
	k.mu.Lock()
	k.checks += checks
	away, removed := k.away, k.removed
	k.mu.Unlock()
	if away {
		<-ctx.Done()
	}
	return removed, ctx.Err()
}

func (k *fakeKeeper) Check(ctx context.Context, p client.Proof) (client.Key, string, error) {
	removed, err := k.ask(ctx, 1)
	if removed || p.Secret != "right" {
		return client.Key{}, "wrong", err
	}
	return client.Key{ID: p.ID}, "", err
}

func (k *fakeKeeper) Keep(ctx context.Context, _ string, ids []string) ([]string, error) {
	if removed, err := k.ask(ctx, 0); !removed || err != nil {
		return nil, err
	}
	return ids, nil
}

func (*fakeKeeper) As(client.Key, []uint32) (_ *client.Client, _ client.Caller) { return }

// TestPasses: a key that is removed counts for less than 30 s, also for a gateway that cannot learn
// of it. One that is not removed goes on when the master is back.
func TestPasses(t *testing.T) {
	for _, c := range []struct{ away, removed bool }{{false, true}, {true, true}, {true, false}} {
		bubble.Test(t, func(t *testing.T) {
			master, proof := &fakeKeeper{}, client.Proof{ID: "id", Secret: "right"}
			ps := newPasses(master, testNames())
			go ps.keep(t.Context(), "", hclog.NewNullLogger())
			p, _ := ps.admit(t.Context(), proof)
			time.Sleep(time.Hour + time.Second)
			if again, _ := ps.admit(t.Context(), proof); again != p || master.checks != 1 || !ps.heard() {
				t.Fatalf("%d checks of a key that is in use", master.checks)
			}
			if _, no := ps.admit(t.Context(), client.Proof{ID: "id", Secret: "guessed"}); no == nil {
				t.Fatal("the id alone is enough")
			}

			master.set(c.away, c.removed)
			time.Sleep(29 * time.Second)
			begun := time.Now()
			_, no := ps.admit(t.Context(), proof)
			if no == nil || (no.status == http.StatusServiceUnavailable) != c.away || time.Since(begun) > 0 || ps.heard() == c.away {
				t.Fatalf("%+v: %+v after %v", c, no, time.Since(begun))
			}
			transfer := make(chan error, 1)
			go func() { transfer <- errors.Join(ps.await(p.alive, p), context.Cause(p.alive)) }()
			time.Sleep(Patience / 2)
			if c.away && len(transfer) > 0 {
				t.Fatalf("%+v: the transfer does not pause: %v", c, <-transfer)
			}
			master.set(false, c.removed)
			if err := <-transfer; (err != nil) != c.removed {
				t.Errorf("%+v: the transfer goes on with %v", c, err)
			}

			ps.keepUntil(p, time.Now().Add(3*passKept))
			ps.release(p)
			ps.release(p)
			for _, want := range []bool{!c.removed, false} {
				time.Sleep(2 * passKept)
				synctest.Wait()
				ps.mu.Lock()
				kept := len(ps.all) > 0
				ps.mu.Unlock()
				if kept != want {
					t.Errorf("%+v: a pass that nobody uses is kept: %v", c, kept)
				}
			}
		})
	}
}
