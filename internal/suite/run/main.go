// Command run runs one tier of tests for the Makefile (docs/testing.md):
//
//	go run ./internal/suite/run [FLAGS] test|check|ci|later|soak
//
// It builds each package's tests once, and runs them in shards. It starts more processes than there
// are cores, because many tests wait, and a test in virtual time uses only one core. It never
// retries a test.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"
)

var errFailed = errors.New("tests have failed")

// options are the command's arguments.
type options struct {
	tier          string
	only, mayLack *regexp.Regexp
	changed       string // if not empty, only the packages that differ from this commit
	processes     int
	seed          uint64
	duration      time.Duration // negative: each job runs once
	eachJob       bool
}

func main() {
	var err error
	if os.Args[0] == initName {
		err = actAsInit(os.Args[1:])
	} else {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		syscall.Umask(0o022) // tests compare modes, and act as other users
		err = run(ctx, parseOptions(os.Args[1:]), os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func parseOptions(args []string) options {
	o := options{only: new(regexp.Regexp), mayLack: new(regexp.Regexp)}
	flags, all := flag.NewFlagSet("run", flag.ExitOnError), regexp.MustCompile("")
	flags.TextVar(o.only, "only", all, "run only the tests whose \"MODE PACKAGE TEST\" matches this `regexp`")
	flags.TextVar(o.mayLack, "may-lack", all, "an unmet need is a failure, unless it matches this `regexp`")
	flags.StringVar(&o.changed, "changed", "", "run only the packages that differ from this `commit`; 1 means HEAD")
	flags.IntVar(&o.processes, "jobs", 0, "how many processes run at once; 0: it depends on the cores")
	flags.Uint64Var(&o.seed, "seed", 0, "the seed of all tests; 0: their fixed seeds, and new ones in the soak tier")
	flags.DurationVar(&o.duration, "for", -1, "repeat the tests for this long; the tiers soak and later start no test after it, and later repeats none")
	flags.BoolVar(&o.eachJob, "v", false, "print the times of each process")
	_ = flags.Parse(args) // it exits after an error
	o.tier = strings.Join(flags.Args(), " ")
	if o.changed == "1" {
		o.changed = "HEAD"
	}
	if o.processes <= 0 {
		if o.processes = runtime.GOMAXPROCS(0); o.tier != "soak" { // most of its tests load a whole cluster
			o.processes *= 2
		}
	}
	return o
}

func run(ctx context.Context, o options, out io.Writer) error {
	planner, err := o.planner(ctx)
	if err != nil {
		return err
	}
	selected := planner(o.only.MatchString)
	switch {
	case len(selected) == 0 && o.changed != "":
		fmt.Fprintf(out, "No selected test is in a package that differs from %s.\n", o.changed)
		return nil
	case len(selected) == 0:
		return fmt.Errorf("no test of 'make %s' matches %q; a test has a label such as \"%s testcluster TestLife\"", o.tier, o.only, tiers()[o.tier][0].name)
	case o.tier == "soak":
		return o.soak(ctx, out, selected)
	}
	l, err := openLedger(ctx)
	if err != nil {
		return err
	}
	jobs := selected
	if (o.tier == "ci" || o.tier == "later") && o.seed == 0 {
		jobs = planner(func(label string) bool { return o.only.MatchString(label) && l.outcomes[label] != hasPassed })
		fmt.Fprintf(out, "Of %d tests, %d have not passed on these sources yet.\n", countTests(selected), countTests(jobs))
	}
	if err = o.execute(ctx, out, "out/test", jobs, l.add); o.tier == "later" {
		return errors.Join(err, l.conclude(out, selected))
	}
	return err
}

// soak runs the least recently run jobs first.
func (o options) soak(ctx context.Context, out io.Writer, jobs []job) error {
	const dir = "out/soak"                                                                   // so that the other tiers do not replace its binaries meanwhile
	commit, _ := exec.CommandContext(ctx, "git", "describe", "--always", "--dirty").Output() // empty outside a clone
	past := &history{file: dir + "/history.json", commit: strings.TrimSpace(string(commit))}
	if err := past.load(); err != nil {
		return err
	}
	past.sort(jobs)
	defer past.print(out, jobs)
	return o.execute(ctx, out, dir, jobs, func(r *result) error { return past.add(r, time.Now()) })
}

// execute runs the jobs, reports their results, and passes one at a time to record.
func (o options) execute(ctx context.Context, out io.Writer, dir string, jobs []job, record func(*result) error) error {
	if len(jobs) == 0 || o.mayStopEarly() && o.duration == 0 {
		return nil
	}
	var mu sync.Mutex // guards out, rep and record
	rep := newReport(out, jobs, o.eachJob || o.tier == "soak" || o.duration >= 0)
	e, err := newExecutor(ctx, dir, jobs, func(line string) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintln(out, line)
	})
	if err != nil {
		return err
	}
	err = inParallel(ctx, o.processes, o.schedule(jobs), func(ctx context.Context, j job) error {
		r, err := e.run(ctx, j)
		if err != nil {
			return err
		}
		r.judgeSkips(o.mayLack.MatchString)
		mu.Lock()
		defer mu.Unlock()
		rep.add(r)
		return record(r)
	})
	return errors.Join(err, rep.finish())
}

// planner reads the packages, and returns a function that plans the tier's jobs for some labels.
func (o options) planner(ctx context.Context) (func(wanted func(label string) bool) []job, error) {
	modes, ok := tiers()[o.tier]
	if !ok {
		return nil, fmt.Errorf("the tier must be test, check, ci, later or soak, but is %q", o.tier)
	}
	packages := map[bool][]*pkg{} // by mode.race
	for _, m := range modes {
		if packages[m.race] != nil {
			continue
		}
		all, err := listPackages(ctx, m.buildFlags()...)
		if err == nil && o.changed != "" {
			all, err = changedPackages(ctx, all, o.changed)
		}
		if err != nil {
			return nil, err
		}
		packages[m.race] = all
	}
	return func(wanted func(string) bool) (jobs []job) {
		for _, m := range modes {
			jobs = append(jobs, plan(m, packages[m.race], wanted)...)
		}
		return jobs
	}, nil
}

// mayStopEarly reports whether the run may end before each job has run. Such a tier says at its end
// what is left.
func (o options) mayStopEarly() bool {
	return o.duration >= 0 && (o.tier == "soak" || o.tier == "later")
}

// schedule yields the jobs with their seeds: once, or in rounds until the duration has passed.
func (o options) schedule(jobs []job) iter.Seq[job] {
	least, most := len(jobs), math.MaxInt
	if o.mayStopEarly() {
		least = 0
	}
	if o.tier == "later" {
		most = len(jobs)
	}
	return func(yield func(job) bool) {
		for i, began := 0, time.Now(); i < least || i < most && time.Since(began) < o.duration; i++ {
			j := jobs[i%len(jobs)]
			if j.seed = o.seed; j.seed == 0 && j.soak {
				j.seed = 1 + rand.Uint64N(1e9)
			}
			if !yield(j) {
				return
			}
		}
	}
}

// inParallel runs at most n jobs at once. It takes the next job only when it can start it.
func inParallel(ctx context.Context, n int, jobs iter.Seq[job], do func(context.Context, job) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var wg sync.WaitGroup
	running := make(chan struct{}, n-1)
	for j := range jobs {
		wg.Go(func() {
			if err := do(ctx, j); err != nil {
				stop(err)
			}
			<-running
		})
		if running <- struct{}{}; ctx.Err() != nil {
			break
		}
	}
	wg.Wait()
	return context.Cause(ctx)
}
