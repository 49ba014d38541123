package async

import "testing"

func TestBroadcastWakesOnlyEarlierWaiters(t *testing.T) {
	closed := func(ch <-chan struct{}) bool {
		select {
		case <-ch:
			return true
		default:
			return false
		}
	}
	var b Broadcast
	b.Notify()
	first, second := b.Next(), b.Next()
	if closed(first) {
		t.Error("an earlier Notify woke a waiter")
	}
	b.Notify()
	if !closed(first) || !closed(second) || closed(b.Next()) {
		t.Error("Notify did not wake exactly the earlier waiters")
	}
}
