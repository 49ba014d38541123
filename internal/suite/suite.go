// Package suite lets a test declare its tier, its seed and what it needs of the machine
// (docs/testing.md). 'make test' runs the short tier (go test -short), 'make check' the long tests
// too, and 'make soak' new seeds and full lengths. No test skips itself in any other way, so the
// command run can say why each skipped test did not run.
package suite

import (
	"os"
	"strconv"
	"testing"
)

// The command run passes its settings to the tests in these environment variables.
const (
	SoakVariable = "DFS_TEST_SOAK" // not empty: this is the soak tier
	SeedVariable = "DFS_TEST_SEED" // replaces the fixed seed
)

// SkipPrefix precedes the reason in the output of a skipped test.
const SkipPrefix = "skipped, because it "

func skip(t testing.TB, reason string) {
	t.Helper()
	t.Skip(SkipPrefix + reason)
}

// Long marks a test that the short tier skips: one that takes more than about a second of CPU time,
// starts real processes or builds a program. It is the first call of the test, or of a fixture that
// only such tests use.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		skip(t, "belongs to 'make check'")
	}
}

// Scale returns how many cases an exhaustive or randomized test runs in the current tier.
func Scale(t testing.TB, short, full int) int {
	if testing.Short() {
		t.Log("fewer cases: 'make check' runs all")
		return short
	}
	return full
}

// Soak marks a test that only the soak tier runs. That tier finds its tests by their calls of Soak,
// Effort and Seed, also in the helper functions of their package.
func Soak(t testing.TB) {
	t.Helper()
	if !Effort(false, true) {
		skip(t, "belongs to 'make soak'")
	}
}

// Effort returns the size or the length of a test, which is greater in the soak tier. A test should
// end within about ten minutes there, because the tier repeats it with other seeds.
func Effort[T any](usual, soak T) T {
	if os.Getenv(SoakVariable) != "" {
		return soak
	}
	return usual
}

// Seed returns the seed of a randomized test. It is 1, unless the soak tier or the user has chosen
// another.
func Seed(t testing.TB) uint64 {
	t.Helper()
	return Seeds(t, 1)[0]
}

// Seeds is Seed for a test with several fixed seeds, such as those that have once failed. A chosen
// seed replaces them all.
func Seeds(t testing.TB, fixed ...uint64) []uint64 {
	t.Helper()
	text := os.Getenv(SeedVariable)
	if text == "" {
		return fixed
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s must be a whole number: %v", SeedVariable, err)
	}
	return []uint64{seed}
}
