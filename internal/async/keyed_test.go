package async

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
)

func TestKeyedLocksAdmitTheirCapacity(t *testing.T) {
	for capacity, holders := range map[int]int{0: 1, 2: 2} {
		synctest.Test(t, func(t *testing.T) {
			locks := KeyedLocks[string]{Capacity: capacity}
			take := func(key string) func() {
				unlock, ok := locks.TryLock(key)
				if !ok {
					t.Fatalf("capacity %d: the lock of %q is full too early", capacity, key)
				}
				return unlock
			}
			var unlocks []func()
			for range holders {
				unlocks = append(unlocks, take("full"))
			}
			take("other")()
			canceled, cancel := context.WithCancel(t.Context())
			cancel()
			if _, err := locks.Lock(canceled, "full"); !errors.Is(err, context.Canceled) {
				t.Fatalf("capacity %d: a canceled wait returned %v", capacity, err)
			}
			if _, ok := locks.TryLock("full"); ok {
				t.Fatalf("capacity %d: the lock admits %d holders", capacity, holders+1)
			}

			waiter := make(chan func(), 1)
			go func() {
				unlock, _ := locks.Lock(t.Context(), "full") // the test outlives the wait
				waiter <- unlock
			}()
			if synctest.Wait(); len(waiter) > 0 {
				t.Errorf("capacity %d: Lock did not wait", capacity)
			}
			for _, unlock := range unlocks {
				unlock()
			}
			if (<-waiter)(); len(locks.held) > 0 {
				t.Errorf("capacity %d: %d keys are still remembered", capacity, len(locks.held))
			}
		})
	}
}
