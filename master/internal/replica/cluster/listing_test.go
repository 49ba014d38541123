package cluster

import (
	"testing"
	"time"
)

func TestListing(t *testing.T) {
	s := New(Config{}, epoch())
	if s.Listing(1, epoch()) {
		t.Error("an unknown server is awaited")
	}
	for _, start := range []time.Duration{0, time.Hour} { // each registration renews the allowance
		wantDeathAt := func(at time.Duration) {
			t.Helper()
			end := after(start + at)
			v, _ := s.Lookup(1, end.Add(-1))
			if got, ok := s.LivenessEndsAt(&v); !ok || !got.Equal(end) || len(s.Tick(end.Add(-1))) != 0 || len(s.Tick(end)) != 1 {
				t.Fatalf("the server is %v until %v, and should die at %v", v.State, got, end)
			}
		}
		register(t, s, hello(1, 100), after(start))
		s.Listing(1, after(start)) // a late call
		wantDeathAt(time.Minute)
		s.Listing(1, after(start+2*time.Minute))
		wantDeathAt(2*time.Minute + listingGrace)
		s.Listing(1, after(start+12*time.Minute-time.Second))
		wantDeathAt(12 * time.Minute)
		if late := after(start + 13*time.Minute); s.Listing(1, late) || s.Liveness(1, late) != Dead {
			t.Error("a server that never registers postpones its repair again")
		}
	}
}
