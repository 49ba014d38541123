package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"dfs/internal/suite"
)

// These are outcomes in a ledger. An unmet need is one too.
const (
	hasPassed = "has passed"
	hasFailed = "has failed"
)

// A ledger has the outcomes of the tests of 'make check' for one state of the sources. The tiers ci
// and later leave out what has passed, so they continue where they were stopped, and do not repeat
// what 'make test' has run whole.
type ledger struct {
	// file has a line with a label, a tab and an outcome for each run of a test. Runs only append
	// to it, so several can share it. If it is empty, nothing is stored.
	file     string
	outcomes map[string]string // the latest, by label
}

// openLedger returns the ledger of the working tree, which lasts for only this run outside a clone.
func openLedger(ctx context.Context) (*ledger, error) {
	l := &ledger{outcomes: map[string]string{}}
	sources, err := hashSources(ctx)
	if err != nil {
		return l, ctx.Err()
	}
	l.file = filepath.Join("out", "outcomes", sources)
	text, err := os.ReadFile(l.file)
	if errors.Is(err, fs.ErrNotExist) {
		return l, os.MkdirAll(filepath.Dir(l.file), 0o755)
	}
	for line := range strings.Lines(string(text)) {
		label, outcome, _ := strings.Cut(strings.TrimSpace(line), "\t")
		l.outcomes[label] = outcome
	}
	return l, err
}

// add records the outcomes of a job. It stores them only if the job has used the fixed seeds.
func (l *ledger) add(r *result) error {
	j := r.job
	if !j.race {
		j.name = "full" // a short test that has left out nothing would do the same there
	}
	var lines strings.Builder
	for _, t := range r.tests {
		if outcome := r.outcome(t); outcome != "" {
			l.outcomes[j.label(t.name)] = outcome
			fmt.Fprintf(&lines, "%s\t%s\n", j.label(t.name), outcome)
		}
	}
	if l.file == "" || r.seed != 0 {
		return nil
	}
	f, err := os.OpenFile(l.file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(lines.String())
	return errors.Join(err, f.Close())
}

// outcome returns the ledger's entry for a test, or nothing if 'make check' would run more of it.
func (r *result) outcome(t test) string {
	skips := r.skipsOf(t)
	switch {
	case slices.Contains(r.failed, t):
		return hasFailed
	case slices.Contains(skips, suite.LaterReason), r.short && !r.race && (len(skips) > 0 || r.scaled[t.name]):
		return ""
	}
	return cmp.Or(r.unmetNeeds(t), hasPassed)
}

// conclude prints what has not passed of the jobs' tests, and returns an error unless all have.
func (l *ledger) conclude(out io.Writer, jobs []job) error {
	var all, passed, waiting int
	for _, j := range jobs {
		for _, t := range j.tests {
			all++
			switch outcome := l.outcomes[j.label(t.name)]; outcome {
			case hasPassed:
				passed++
			case "":
				waiting++
			default:
				fmt.Fprintf(out, "%s %s.\n", j.label(t.name), outcome)
			}
		}
	}
	if passed < all {
		return fmt.Errorf("of %d selected deferred tests, %d have not passed, and %d have not run on these sources; 'make later' continues", all, all-passed-waiting, waiting)
	}
	fmt.Fprintf(out, "All %d selected deferred tests have passed on these sources.\n", all)
	return nil
}
