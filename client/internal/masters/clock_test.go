package masters

import (
	"math/rand/v2"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// Whatever the host's clock shows and however slow replies are, the clock is as accurate as the
// fastest reply allows, and never goes back.
func TestClock(t *testing.T) {
	const slowest = 200 * time.Millisecond
	for seed := range suite.SeedRange(t, 200) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		upTo := func(d time.Duration) time.Duration { return time.Duration(rnd.Int64N(int64(d))) }
		truth, ahead := time.Unix(1e9, 0), upTo(10*time.Hour)-5*time.Hour
		c := Clock{host: func() time.Time { return truth.Add(ahead) }}
		if got := c.Now(); !got.Equal(truth.Add(ahead)) {
			t.Fatalf("seed %d: %v before there is an answer, the host has %v", seed, got, truth.Add(ahead))
		}
		best := slowest
		for step := range 100 {
			if rnd.IntN(20) == 0 { // a suspension, or a clock step without a monotonic reading: the time may be wrong until the next reply
				by := 2*dfs.MaxClockSkew + upTo(5*time.Hour)
				if rnd.IntN(2) == 0 {
					by = -by
				}
				ahead, best = ahead+by, slowest
			}
			took := upTo(slowest)
			back := upTo(took + 1)
			known := step > 0 && best < slowest
			before := c.Now()
			c.learn(truth.Add(-back), took)
			if got := c.Now(); known && !got.After(before) {
				t.Fatalf("seed %d: the time went from %v to %v", seed, before, got)
			}
			best = min(best, took)
			truth = truth.Add(slowest + upTo(10*time.Second))
			if off := c.Now().Sub(truth).Abs(); off > best {
				t.Fatalf("seed %d: the time is off by %v, though an answer took %v", seed, off, best)
			}
		}
	}
}

// A slow first request put the times of new files into the future, although both clocks were right.
func TestRightClockStaysRight(t *testing.T) {
	truth := time.Unix(1e9, 0)
	c := Clock{host: func() time.Time { return truth }}
	c.learn(truth.Add(-time.Millisecond), time.Second)
	if got := c.Now(); !got.Equal(truth) {
		t.Errorf("the time is off by %v", got.Sub(truth))
	}
}

func TestLater(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		name       string
		last, want time.Time
	}{
		{"never", time.Time{}, now},
		{"before", now.Add(-1), now},
		{"at once", now, now.Add(1)},
		{"by a clock that is a little ahead", now.Add(time.Second), now.Add(time.Second + 1)},
		{"by a clock that is wrong", now.Add(time.Hour), now},
	} {
		if got := Later(now, c.last); !got.Equal(c.want) {
			t.Errorf("last changed %s: %v, want %v", c.name, got, c.want)
		}
	}
}
