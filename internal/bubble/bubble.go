// Package bubble runs tests on virtual time.
package bubble

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// Test runs synctest.Test on one processor, as the replay of a seed does. Tests that call Test must
// not run in parallel with other tests.
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, f)
}
