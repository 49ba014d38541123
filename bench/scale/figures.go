package main

import (
	"fmt"
	"time"
)

// kind says whether a figure depends on the machine.
type kind bool

const (
	// counted figures, such as records read and bytes written, must meet their limits in every run.
	counted kind = false
	// timed figures, such as times, CPU and memory, are only printed in a small run.
	timed kind = true
)

// figure prints a figure that has no limit.
func (e *env) figure(name string, value float64, unit string) {
	fmt.Printf("   %-84s %10s %s\n", name, formatNumber(value), unit)
}

// stopwatch returns a function that prints and returns the time since its last call, or since now.
func (e *env) stopwatch() func(name string) time.Duration {
	began := time.Now()
	return func(name string) time.Duration {
		took := time.Since(began)
		e.figure(name, took.Seconds(), "s")
		began = time.Now()
		return took
	}
}

// atMost prints a figure, and fails the run if it is above limit.
func (e *env) atMost(k kind, name string, value, limit float64, unit string) {
	e.judge(k, value <= limit, name, value, fmt.Sprintf("%s, at most %v", unit, limit))
}

// atLeast prints a figure, and fails the run if it is below limit.
func (e *env) atLeast(k kind, name string, value, limit float64, unit string) {
	e.judge(k, value >= limit, name, value, fmt.Sprintf("%s, at least %v", unit, limit))
}

// ratio prints large/small, and fails the run if that is above limit or means nothing.
func (e *env) ratio(k kind, name string, small, large, limit float64) {
	e.judge(k, small > 0 && large >= 0 && large/small <= limit, name, large/small, fmt.Sprintf("times, at most %v", limit))
}

func (e *env) judge(k kind, met bool, name string, value float64, limit string) {
	switch {
	case k == timed && e.small:
		limit += " in a full run"
	case met:
		limit += ": ok"
	default:
		e.missed = append(e.missed, fmt.Sprintf("%s: %s %s", name, formatNumber(value), limit))
		limit += ": MISSED"
	}
	e.figure(name, value, limit)
}

// formatNumber keeps at least three significant digits.
func formatNumber(value float64) string {
	if value >= 100 {
		return fmt.Sprintf("%.0f", value)
	}
	return fmt.Sprintf("%.3g", value)
}
