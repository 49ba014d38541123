package repairer

import "testing"

// A client stops waiting for a chunk that is lost.
func TestLost(t *testing.T) {
	table(t, map[string]bool{
		"missing+gone missing+gone":           true,
		"missing+gone stale":                  false,
		"missing+gone missing+gone+!Stat":     false,
		"missing+gone lacksDisk+missing+gone": false,
	}, func(f *fixture) bool { return f.r.Defects.Lost(f.ctx, f.id) })
}
