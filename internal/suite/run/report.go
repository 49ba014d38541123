package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
)

// slowestShown is how many tests the summary lists.
const slowestShown = 10

// A report prints the results of a run as they arrive, and then a summary.
type report struct {
	out     io.Writer
	eachJob bool                 // a line for each job, instead of each package
	parts   map[string]*progress // by mode and package

	passed  int
	seconds map[string]float64 // by label
	skipped map[string]int     // by reason
	repeats []string           // the commands that repeat the failures
}

// progress sums up the jobs that share a line.
type progress struct {
	left         int
	failed       bool
	elapsed, cpu time.Duration
}

func newReport(out io.Writer, jobs []job, eachJob bool) *report {
	rep := &report{out: out, eachJob: eachJob, parts: map[string]*progress{}, seconds: map[string]float64{}, skipped: map[string]int{}}
	for _, j := range jobs {
		name := j.label("")
		rep.parts[name] = cmp.Or(rep.parts[name], &progress{})
		rep.parts[name].left++
	}
	return rep
}

func (rep *report) add(r *result) {
	rep.passed += len(r.passed)
	for name, seconds := range r.passed {
		rep.seconds[r.label(name)] = seconds
	}
	for _, reason := range r.skipped {
		rep.skipped[cmp.Or(reason, "gives no reason")]++
	}
	name, p := r.label(""), rep.parts[r.label("")]
	if rep.eachJob {
		name, p = r.String(), &progress{left: 1}
	}
	if len(r.failed) > 0 {
		again := r.job
		again.tests, p.failed = r.failed, true
		rep.repeats = append(rep.repeats, again.commandLine())
		fmt.Fprintf(rep.out, "\nFAIL  %s\n%sThe whole output is in %s.\n\n", again, r.output, r.log)
	}
	p.elapsed, p.cpu = p.elapsed+r.elapsed, p.cpu+r.cpu
	if p.left--; p.left == 0 {
		verdict := "ok"
		if p.failed {
			verdict = "FAIL"
		}
		fmt.Fprintf(rep.out, "%-4s  %6.1f s  %6.1f s of CPU  %s\n", verdict, p.elapsed.Seconds(), p.cpu.Seconds(), name)
	}
}

// finish prints the summary, and returns an error if a test has failed.
func (rep *report) finish() error {
	fmt.Fprintf(rep.out, "\n%d tests passed.", rep.passed)
	if rep.passed > 0 {
		fmt.Fprint(rep.out, " The slowest:")
	}
	fmt.Fprintln(rep.out)
	for _, label := range largestFirst(rep.seconds)[:min(slowestShown, len(rep.seconds))] {
		fmt.Fprintf(rep.out, "%7.1f s  %s\n", rep.seconds[label], label)
	}
	if len(rep.skipped) > 0 {
		fmt.Fprintln(rep.out, "Skipped tests and subtests, by reason:")
	}
	for _, reason := range largestFirst(rep.skipped) {
		fmt.Fprintf(rep.out, "%9d  %s\n", rep.skipped[reason], reason)
	}
	if len(rep.repeats) == 0 {
		return nil
	}
	fmt.Fprintln(rep.out, "These commands repeat the failures:")
	for _, command := range rep.repeats {
		fmt.Fprintln(rep.out, "  "+command)
	}
	return errFailed
}

func largestFirst[V cmp.Ordered](m map[string]V) []string {
	return slices.SortedFunc(maps.Keys(m), func(a, b string) int { return cmp.Or(cmp.Compare(m[b], m[a]), cmp.Compare(a, b)) })
}
