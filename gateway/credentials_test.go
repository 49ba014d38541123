package gateway

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/bubble"
)

// fakeKeyService is a master that has one key and can be made unavailable.
type fakeKeyService struct {
	mu            sync.Mutex
	away, removed bool
	checks        int
}

func (k *fakeKeyService) set(away, removed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.away, k.removed = away, removed
}

func (k *fakeKeyService) checked() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.checks
}

func (k *fakeKeyService) ask(ctx context.Context, checks int) (removed bool, err error) {
	k.mu.Lock()
	k.checks += checks
	away, removed := k.away, k.removed
	k.mu.Unlock()
	if away {
		<-ctx.Done()
	}
	return removed, ctx.Err()
}

func (k *fakeKeyService) Check(ctx context.Context, p client.Proof) (client.Key, string, error) {
	removed, err := k.ask(ctx, 1)
	if removed || p.Secret != "right" {
		return client.Key{}, "wrong", err
	}
	return client.Key{ID: p.ID}, "", err
}

func (k *fakeKeyService) CheckSignature(ctx context.Context, s client.Signature) (client.Verdict, error) {
	removed, err := k.ask(ctx, 1)
	key := auth.AWSSigningKey("right", s.Scope)
	if removed || !bytes.Equal(s.Value, auth.AWSSignV4(key, s.StringToSign)) {
		return client.Verdict{Refusal: "wrong", Mismatch: !removed}, err
	}
	return client.Verdict{Key: client.Key{ID: s.ID, Ends: time.Now().Add(masterAhead)}, SigningKey: key}, err
}

// masterAhead is how far the clock of fakeKeyService is ahead of the gateway's.
const masterAhead = time.Hour

func (k *fakeKeyService) Keep(ctx context.Context, _ string, ids []string) ([]string, error) {
	if removed, err := k.ask(ctx, 0); !removed || err != nil {
		return nil, err
	}
	return ids, nil
}

func (*fakeKeyService) As(client.Key, []uint32) (_ *client.Client, _ client.Caller) { return }

// TestCredentialCache checks that a revoked key stays usable for less than 30 s, even at a gateway
// that cannot reach the master. A valid key works again when the master is back.
func TestCredentialCache(t *testing.T) {
	for _, c := range []struct{ away, removed bool }{{false, true}, {true, true}, {true, false}} {
		bubble.Test(t, func(t *testing.T) {
			master, proof := &fakeKeyService{}, client.Proof{ID: "id", Secret: "right"}
			cache := newCredentialCache(master, testNames())
			go cache.confirmLoop(t.Context(), "", hclog.NewNullLogger())
			p, _ := cache.acquire(t.Context(), proof)
			time.Sleep(time.Hour + time.Second)
			if again, _ := cache.acquire(t.Context(), proof); again != p || master.checked() != 1 || !cache.masterAnswered() {
				t.Fatalf("%d checks of a key that is in use", master.checked())
			}
			if _, refused := cache.acquire(t.Context(), client.Proof{ID: "id", Secret: "guessed"}); refused == nil {
				t.Fatal("the id alone is enough")
			}

			master.set(c.away, c.removed)
			time.Sleep(29 * time.Second)
			begun := time.Now()
			_, refused := cache.acquire(t.Context(), proof)
			if refused == nil || (refused.status == http.StatusServiceUnavailable) != c.away || time.Since(begun) > 0 || cache.masterAnswered() == c.away {
				t.Fatalf("%+v: %+v after %v", c, refused, time.Since(begun))
			}
			transfer := make(chan error, 1)
			go func() { transfer <- errors.Join(cache.awaitConfirmed(p.alive, p), context.Cause(p.alive)) }()
			time.Sleep(Patience / 2)
			if c.away && len(transfer) > 0 {
				t.Fatalf("%+v: the transfer does not pause: %v", c, <-transfer)
			}
			master.set(false, c.removed)
			if err := <-transfer; (err != nil) != c.removed {
				t.Errorf("%+v: the transfer goes on with %v", c, err)
			}

			cache.keepUntil(p, time.Now().Add(3*credentialTTL))
			cache.release(p)
			cache.release(p)
			for _, want := range []bool{!c.removed, false} {
				synctest.Sleep(2 * credentialTTL)
				cache.mu.Lock()
				kept := len(cache.all) > 0
				cache.mu.Unlock()
				if kept != want {
					t.Errorf("%+v: a pass that nobody uses is kept: %v", c, kept)
				}
			}
		})
	}
}
