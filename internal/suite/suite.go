// Package suite sorts tests into the two tiers. 'make test' runs the short tier (go test -short),
// and 'make test-all' runs the long tests as well.
package suite

import "testing"

// Long marks a test that the short tier skips: one that takes more than about a second of CPU time,
// starts real processes or builds a program. It is the first call of the test, or of a fixture that
// only such tests use.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test: 'make test-all' runs it")
	}
}

// Scale returns how many cases an exhaustive or randomized test runs in the current tier.
func Scale(t testing.TB, short, full int) int {
	if testing.Short() {
		t.Log("fewer cases: 'make test-all' runs all")
		return short
	}
	return full
}
