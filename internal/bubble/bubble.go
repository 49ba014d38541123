// Package bubble runs tests on virtual time.
package bubble

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Test is synctest.Test on one processor. On several, two goroutines that look at timers which are
// due crash the race detector of Go 1.26: all timers of a bubble have one context in it, which one
// thread at a time may use. Tests that call it must not run in parallel with others.
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, f)
}
