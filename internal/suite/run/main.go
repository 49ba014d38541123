// Command run runs one tier of tests for the Makefile (docs/testing.md):
//
//	go run ./internal/suite/run [FLAGS] test|check|soak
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
	flags.IntVar(&o.processes, "jobs", 0, "how many processes run at once; 0: it depends on the cores")
	flags.Uint64Var(&o.seed, "seed", 0, "the seed of all tests; 0: their fixed seeds, and new ones in the soak tier")
	flags.DurationVar(&o.duration, "for", -1, "repeat the tests for this long; only the soak tier may end before each has run")
	flags.BoolVar(&o.eachJob, "v", false, "print the times of each process")
	_ = flags.Parse(args) // it exits after an error
	o.tier = strings.Join(flags.Args(), " ")
	if o.processes <= 0 {
		if o.processes = runtime.GOMAXPROCS(0); o.tier != "soak" { // most of its tests load a whole cluster
			o.processes *= 2
		}
	}
	return o
}

func run(ctx context.Context, o options, out io.Writer) error {
	jobs, err := o.plan(ctx)
	if err != nil {
		return err
	}
	soak, dir := o.tier == "soak", "out/test"
	rep := newReport(out, jobs, o.eachJob || soak || o.duration >= 0)
	var past *history
	if soak {
		dir = "out/soak"                                                                         // so that the other tiers do not replace its binaries meanwhile
		commit, _ := exec.CommandContext(ctx, "git", "describe", "--always", "--dirty").Output() // empty outside a clone
		past = &history{file: dir + "/history.json", commit: strings.TrimSpace(string(commit))}
		if err := past.load(); err != nil {
			return err
		}
		past.sort(jobs)
		defer past.print(out, jobs)
	}
	if soak && o.duration == 0 {
		return nil
	}
	e, err := newExecutor(ctx, dir, jobs)
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "Building the tests. With an empty build cache, that takes a few minutes.")
	var mu sync.Mutex
	err = inParallel(ctx, o.processes, o.schedule(jobs), func(ctx context.Context, j job) error {
		r, err := e.run(ctx, j)
		if err != nil {
			return err
		}
		r.judgeSkips(o.mayLack.MatchString)
		mu.Lock()
		defer mu.Unlock()
		if rep.add(r); soak {
			return past.add(r, time.Now())
		}
		return nil
	})
	return errors.Join(err, rep.finish())
}

// plan returns the selected jobs of the tier.
func (o options) plan(ctx context.Context) (jobs []job, err error) {
	modes, ok := tiers()[o.tier]
	if !ok {
		return nil, fmt.Errorf("the tier must be test, check or soak, but is %q", o.tier)
	}
	packages := map[bool][]*pkg{} // by mode.race
	for _, m := range modes {
		if packages[m.race] == nil {
			if packages[m.race], err = listPackages(ctx, m.buildFlags()...); err != nil {
				return nil, err
			}
		}
		jobs = append(jobs, plan(m, packages[m.race], o.only)...)
	}
	if len(jobs) == 0 {
		return nil, fmt.Errorf("no test of 'make %s' matches %q; a test has a label such as \"%s testcluster TestLife\"", o.tier, o.only, modes[0].name)
	}
	return jobs, nil
}

// schedule yields the jobs with their seeds: once, or in rounds until the duration has passed.
func (o options) schedule(jobs []job) iter.Seq[job] {
	least := len(jobs)
	if o.tier == "soak" && o.duration >= 0 { // its history shows what is left
		least = 0
	}
	return func(yield func(job) bool) {
		for i, began := 0, time.Now(); i < least || time.Since(began) < o.duration; i++ {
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
