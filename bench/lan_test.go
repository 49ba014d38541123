package main

import (
	"slices"
	"testing"
	"time"
)

func TestDelayLine(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	line := delayLine{delay: 10 * time.Second}
	line.add(at(0), []byte("a"))
	line.add(at(3), []byte("b"))
	line.delay = time.Second
	line.add(at(4), []byte("c")) // must not overtake
	for _, step := range []struct {
		now  int64
		wait time.Duration
		due  string
	}{{4, 6 * time.Second, ""}, {10, 0, "a"}, {12, time.Second, ""}, {20, 0, "bc"}} {
		wait, ok := line.wait(at(step.now))
		var due []byte
		for _, h := range line.removeDue(at(step.now)) {
			due = append(due, h.item...)
		}
		if !ok || wait != step.wait || string(due) != step.due {
			t.Errorf("at %d s: wait %v, %v, due %q; want %v, %q", step.now, wait, ok, due, step.wait, step.due)
		}
	}
	if _, ok := line.wait(at(20)); ok {
		t.Error("an empty line has a timeout")
	}
}

func TestCalibrate(t *testing.T) {
	for _, c := range []struct {
		name      string
		overheads []time.Duration
		want      time.Duration
	}{
		{"steady", []time.Duration{60, 60, 60}, 340},
		{"a busy moment", []time.Duration{900, 60, 150}, 340},
		{"always busy", []time.Duration{900, 900, 900}, 200},
	} {
		var delay time.Duration
		err := calibrate(400, 0.5, func(d time.Duration) error { delay = d; return nil }, func() (time.Duration, error) {
			overhead := c.overheads[0]
			c.overheads = c.overheads[1:]
			return delay + overhead, nil
		})
		if err != nil || delay != c.want {
			t.Errorf("%s: delay %v, %v; want %v", c.name, delay, err, c.want)
		}
	}
}

func TestPeerCells(t *testing.T) {
	systems := []*contender{{name: "dfs"}, {name: "MooseFS", peer: true}, {name: baseSystem}}
	of := func(system string, value float64) result {
		return result{System: system, Value: value, Values: []float64{value}}
	}
	for _, c := range []struct {
		results []result
		want    []string
	}{
		{[]result{of("dfs", 60), of("MooseFS", 30), of(baseSystem, 20)}, []string{"60", "30", "20", "2.00 ±0 %", "3.00 ±0 %"}},
		{[]result{of("dfs", 60), of(baseSystem, 20)}, []string{"60", "–", "20", "–", "3.00 ±0 %"}},
		{[]result{of("dfs", 60)}, []string{"60", "–", "–", "–", "–"}},
	} {
		if got := peerCells(systems, c.results); !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
