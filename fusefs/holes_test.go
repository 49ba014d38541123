package fusefs

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// searchIn searches a list of extents, and counts how often.
func searchIn(data []extent, searches *int) eachData {
	return func(_ context.Context, off, end int64, each func(from, to int64) error) error {
		*searches++
		for _, e := range data {
			if from, to := max(off, e.from), min(end, e.to); from < to {
				if err := each(from, to); err != nil {
					return err
				}
			}
		}
		return nil
	}
}

func TestSeekAgainstAModel(t *testing.T) {
	for seed := range suite.SeedRange(t, 300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		scale := []int64{3000, 20_000, searchBytes / 2}[seed%3]
		var data, rounded []extent
		length := int64(0)
		for range rng.IntN(12) {
			from := length + rng.Int64N(scale)*rng.Int64N(2)
			length = from + 1 + rng.Int64N(scale)
			data, rounded = append(data, extent{from, length}), append(rounded, extent{from &^ (holeUnit - 1), (length + holeUnit - 1) &^ (holeUnit - 1)})
		}
		length += rng.Int64N(scale) * rng.Int64N(2)
		var e extents
		for range 50 {
			off, wantsData := rng.Int64N(length+2)-1, rng.IntN(2) == 0
			want := off
			for _, d := range rounded {
				if wantsData && d.to > off {
					want = max(off, d.from)
					break
				} else if !wantsData && d.from <= want {
					want = min(length, max(want, d.to))
				}
			}
			none := off < 0 || off >= length || wantsData && (len(data) == 0 || rounded[len(data)-1].to <= off)
			got, err := e.seek(t.Context(), fileState{lease: seed % 2, length: length}, searchIn(data, new(int)), off, wantsData)
			if none != errors.Is(err, dfserr.ErrNoSuchOffset) || !none && got != want {
				t.Fatalf("seed %d: %v of %d; data (%v) from %d: %d, %v; want %d", seed, data, length, wantsData, off, got, err, want)
			}
		}
	}
}

func TestSeekRemembers(t *testing.T) {
	var data []extent
	for i := range int64(10_000) {
		data = append(data, extent{i * 2 * holeUnit, i*2*holeUnit + 100})
	}
	var e extents
	searches, length := 0, data[len(data)-1].to
	for _, step := range []struct {
		state fileState
		of    []extent
		want  int
	}{
		{fileState{lease: 1}, data, 1},
		{fileState{lease: 1}, data[:2], 0},
		{fileState{lease: 2}, data[:2], 1},
		{fileState{lease: 2, changes: 1}, data[:2], 1},
		{fileState{}, data[:2], 6},
	} {
		searches, step.state.length = 0, length
		for _, d := range step.of {
			for _, wantsData := range []bool{true, false} {
				if _, err := e.seek(t.Context(), step.state, searchIn(data, &searches), d.from, wantsData); err != nil {
					t.Fatal(err)
				}
			}
		}
		if searches != step.want {
			t.Errorf("%+v: %d searches, want %d", step.state, searches, step.want)
		}
	}
}
