// Package suite lets a test declare its tier, its seed and what it needs of the machine
// (docs/testing.md). 'make test' runs the short tier (go test -short), 'make check' the long tests
// too, and 'make soak' new seeds and full lengths. 'make ci' and 'make later' are the two parts of
// 'make check'. No test skips itself in any other way, so the command run can say why each skipped
// test did not run.
package suite

import (
	"hash/crc32"
	"iter"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"dfs/internal/race"
)

// The command run passes its settings to the tests in these environment variables.
const (
	SoakVariable = "DFS_TEST_SOAK" // not empty: this is the soak tier
	SeedVariable = "DFS_TEST_SEED" // replaces the fixed seed
	CIVariable   = "DFS_TEST_CI"   // not empty: deferred tests are skipped
)

// A skipped test prints SkipPrefix and its reason.
const (
	SkipPrefix  = "skipped, because it "
	SoakReason  = "belongs to 'make soak'"
	LaterReason = "belongs to 'make later'"
	NeedReason  = "needs " // the need follows
)

// FewerCases is what a test logs if it does less in the short tier.
const FewerCases = "fewer cases: 'make check' runs all"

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

// Later defers a test from 'make ci' to 'make later'. Unless the test is Long too, 'make test'
// still runs its short form. A test that a planted bug names, or that has found a real fault, is
// not deferred.
func Later(t testing.TB) {
	t.Helper()
	if os.Getenv(CIVariable) != "" {
		skip(t, LaterReason)
	}
}

// NoRace marks a test that does not run with the race detector, because it is very slow there and
// has no concurrency that other tests lack.
func NoRace(t testing.TB) {
	t.Helper()
	if race.Enabled {
		skip(t, "runs only without the race detector")
	}
}

// Scale returns how many cases an exhaustive or randomized test runs in the current tier.
func Scale(t testing.TB, short, full int) int {
	if testing.Short() {
		t.Log(FewerCases)
		return short
	}
	return full
}

// Soak marks a test that only the soak tier runs. That tier finds its tests by their calls of this
// function and the following ones, also in the helper functions of their package.
func Soak(t testing.TB) {
	t.Helper()
	if !Soaking() {
		skip(t, SoakReason)
	}
}

// Soaking reports whether this is the soak tier.
func Soaking() bool { return os.Getenv(SoakVariable) != "" }

// Length is Effort for a test that repeats its cases for a time. DFS_TEST_LENGTH replaces it.
func Length(t testing.TB, usual, soak time.Duration) time.Duration {
	t.Helper()
	text := os.Getenv("DFS_TEST_LENGTH")
	if text == "" {
		return Effort(usual, soak)
	}
	length, err := time.ParseDuration(text)
	if err != nil {
		t.Fatalf("DFS_TEST_LENGTH: %v", err)
	}
	return length
}

// Effort returns the size or the length of a test, which is greater in the soak tier. A test should
// end within about ten minutes there, because the tier repeats it with other seeds.
func Effort[T any](usual, soak T) T {
	if Soaking() {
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

// SeedRange yields n consecutive seeds. They begin with 0, or with the chosen seed.
func SeedRange(t testing.TB, n int) iter.Seq[uint64] {
	t.Helper()
	first := Seeds(t, 0)[0]
	return func(yield func(uint64) bool) {
		for i := 0; i < n && yield(first+uint64(i)); i++ {
		}
	}
}

// Rand returns random numbers that depend on Seed and on the test's name. It is safe for concurrent
// use.
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	return rand.New(&lockedSource{source: rand.NewPCG(Seed(t), uint64(crc32.ChecksumIEEE([]byte(t.Name()))))})
}

type lockedSource struct {
	mu     sync.Mutex
	source rand.Source // guarded by mu
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Uint64()
}
