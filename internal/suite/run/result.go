package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"dfs/internal/suite"
)

// A result is what has happened in one job.
type result struct {
	job
	log          string // the file with all its output
	elapsed, cpu time.Duration

	passed  map[string]float64 // the seconds of each test that has passed
	skipped map[string]string  // the reason of each skipped test or subtest
	scaled  map[string]bool    // the tests that run fewer cases with -short
	failed  []test
	output  string // explains the failures
}

// read fills in the result from the job's events (go doc test2json) and the error of its process.
func (r *result) read(events []byte, exit error) error {
	r.passed, r.skipped, r.scaled = map[string]float64{}, map[string]string{}, map[string]bool{}
	output := map[string][]byte{} // by test or subtest, until that has passed
	for d := json.NewDecoder(bytes.NewReader(events)); d.More(); {
		var e struct {
			Action, Test, Output string
			Elapsed              float64
		}
		if err := d.Decode(&e); err != nil {
			return err
		}
		switch {
		case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
			output[e.Test] = append(output[e.Test], e.Output...)
			if strings.Contains(e.Output, suite.FewerCases) || strings.Contains(e.Output, "[rapid] OK") {
				top, _, _ := strings.Cut(e.Test, "/")
				r.scaled[top] = true
			}
		case e.Test == "":
		case e.Action == "skip":
			_, reason, _ := strings.Cut(string(output[e.Test]), suite.SkipPrefix)
			r.skipped[e.Test], _, _ = strings.Cut(reason, "\n")
			delete(output, e.Test)
		case e.Action == "pass":
			if delete(output, e.Test); !strings.Contains(e.Test, "/") {
				r.passed[e.Test] = e.Elapsed
			}
		}
	}
	for _, t := range r.tests {
		_, passed := r.passed[t.name]
		_, skipped := r.skipped[t.name]
		switch {
		case passed || skipped:
		case isBenchmark(t) && exit == nil: // no event says that it has passed
			r.passed[t.name] = 0
		default: // it has failed, or a crash has kept it from running
			r.failed = append(r.failed, t)
		}
	}
	// A race in a process that a test has started does not fail that test.
	raced := bytes.Contains(events, []byte("WARNING: DATA RACE"))
	if raced {
		r.output = "The log reports a data race.\n"
	}
	if (exit != nil || raced) && len(r.failed) == 0 { // a check after the tests may fail, as for leaks
		r.failed = r.tests
		clear(r.passed)
	}
	if len(r.failed) > 0 {
		for _, name := range slices.Sorted(maps.Keys(output)) {
			r.output += string(output[name])
		}
	}
	return nil
}

// skipsOf returns the reasons for which a test or its subtests were skipped.
func (r *result) skipsOf(t test) (reasons []string) {
	for name, reason := range r.skipped {
		if top, _, _ := strings.Cut(name, "/"); top == t.name {
			reasons = append(reasons, reason)
		}
	}
	slices.Sort(reasons)
	return slices.Compact(reasons)
}

// unmetNeeds says for which needs a test or its subtests were skipped.
func (r *result) unmetNeeds(t test) string {
	unmet := slices.DeleteFunc(r.skipsOf(t), func(reason string) bool { return !strings.HasPrefix(reason, suite.NeedReason) })
	return strings.Join(unmet, " and ")
}

// judgeSkips fails the tests that no tier would run, and those whose need had to be met.
func (r *result) judgeSkips(mayLack func(need string) bool) {
	for _, t := range r.tests {
		for _, reason := range r.skipsOf(t) {
			switch need, lacks := strings.CutPrefix(reason, suite.NeedReason); {
			case reason == "":
				r.fail(t, "has skipped itself without package suite")
			case reason == suite.SoakReason && !t.soaks:
				r.fail(t, "calls suite.Soak in a method or through a variable, so 'make soak' does not find it")
			case reason == suite.LaterReason && !t.deferred:
				r.fail(t, "calls suite.Later in a method or through a variable, so 'make later' does not find it")
			case lacks && !mayLack(need):
				r.fail(t, reason+", which this machine must have")
			}
		}
	}
}

func (r *result) fail(t test, why string) {
	r.output += fmt.Sprintf("%s %s\n", t.name, why)
	if delete(r.passed, t.name); !slices.Contains(r.failed, t) {
		r.failed = append(r.failed, t)
	}
}
