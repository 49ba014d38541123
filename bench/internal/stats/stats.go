// Package stats summarizes the rounds of a benchmark.
package stats

import (
	"math"
	"math/rand/v2"
	"slices"
)

// SteadySpread is the spread at which a row needs no more rounds.
const SteadySpread = 0.2

// Median returns the middle value, or the higher of two. It returns 0 without values.
func Median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[len(values)/2]
}

// Spread estimates how far the ratio of a row's median to the highest median of the others would
// differ in nine of ten repetitions, as a share of that ratio. It resamples whole rounds, because
// the systems of a round share the machine's drift. It returns 0 without others.
func Spread(values []float64, others ...[]float64) float64 {
	rounds := make([]int, len(values))
	medianOf := func(all []float64) float64 {
		var chosen []float64
		for _, round := range rounds {
			chosen = append(chosen, all[round])
		}
		return Median(chosen)
	}
	ratio := func() float64 {
		best := 0.0
		for _, other := range others {
			best = max(best, medianOf(other))
		}
		return medianOf(values) / best
	}
	for i := range rounds {
		rounds[i] = i
	}
	measured, random, differences := ratio(), rand.New(rand.NewPCG(1, 1)), make([]float64, 1000)
	for i := range differences {
		for k := range rounds {
			rounds[k] = random.IntN(len(rounds))
		}
		differences[i] = math.Abs(ratio()/measured - 1)
	}
	slices.Sort(differences)
	if spread := differences[len(differences)*9/10]; spread < math.Inf(1) { // a median can be 0
		return spread
	}
	return 0
}
