package stats

import "testing"

func TestSpread(t *testing.T) {
	for name, tc := range map[string]struct {
		values []float64
		others [][]float64
		want   float64
	}{
		"common drift":    {[]float64{1, 2, 4}, [][]float64{{2, 4, 8}}, 0},
		"own noise":       {[]float64{2, 4, 6}, [][]float64{{1, 1, 1}}, 0.5},
		"a noisy loser":   {[]float64{4, 4, 4}, [][]float64{{1, 2, 3}, {8, 8, 8}}, 0},
		"one outlier":     {[]float64{4, 4, 4, 4, 4, 4, 90}, [][]float64{{1, 1, 1, 1, 1, 1, 1}}, 0},
		"no other system": {[]float64{1, 2, 3}, nil, 0},
	} {
		if got := Spread(tc.values, tc.others...); got != tc.want {
			t.Errorf("%s: the spread is %v, want %v", name, got, tc.want)
		}
	}
}
