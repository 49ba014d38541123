// Package bubble runs tests on virtual time.
package bubble

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Test runs synctest.Test on one processor. With several, two goroutines that check expired timers
// crash the race detector of Go 1.26: all timers of a bubble share one race context, which only one
// thread may use at a time. Tests that call Test must not run in parallel with other tests.
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, f)
}
