package suite

import "testing"

func TestNeeds(t *testing.T) {
	for need, want := range map[string]bool{
		"sh": true, "no-such-program": false, "/dev/nul*": true, "/dev/no-such-device": false,
		"Linux 2.600": true, "Linux 100.0": false, Downloads: true,
	} {
		if got := has(t, need); got != want {
			t.Errorf("%s is met: %v, want %v", need, got, want)
		}
	}
}
