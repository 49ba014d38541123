// Replay runs seeds of the cluster simulations (testcluster) deterministically. Each seed runs in
// its own process, on one P and without the garbage collector. The binary is built with a patched
// copy of Go's runtime that has no randomness and does not depend on real time (overlay.go). The Go
// distribution is not changed.
//
// Replay runs some seeds twice and compares their traces. docs/adr/0013-replay.md describes the
// limits of this approach.
package main

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
)

func main() {
	r := &runner{}
	tests := flag.String("tests", "TestSimulation,TestLife,TestSurvivors", "which simulations: of random minutes, of random weeks, of a mount that outlives its servers")
	flag.StringVar(&r.repo, "repo", "..", "root of the repository")
	flag.Uint64Var(&r.first, "first", 1, "first seed")
	flag.Uint64Var(&r.seeds, "seeds", 200, "how many seeds")
	flag.IntVar(&r.jobs, "jobs", runtime.NumCPU(), "how many at once")
	flag.Uint64Var(&r.twice, "twice", 10, "every how many seeds one is run twice, 0 for none")
	flag.StringVar(&r.binary, "binary", "", "the test binary of an earlier run (out/_replay/testcluster.test), to use instead of building one")
	flag.Parse()
	r.tests = strings.Split(*tests, ",")
	if err := r.run(); err != nil {
		fmt.Fprintln(os.Stderr, "replay:", err)
		os.Exit(1)
	}
}

type runner struct {
	repo                string
	tests               []string
	first, seeds, twice uint64
	jobs                int

	dir, binary string

	mu                       sync.Mutex
	failed, checked, differs int // guarded by mu
}

func (r *runner) run() error {
	var err error
	if r.repo, err = filepath.Abs(r.repo); err != nil {
		return err
	}
	r.dir = filepath.Join(r.repo, "out", "_replay")
	// The underscore keeps it out of "./...".
	if r.binary == "" {
		err = r.build()
	} else {
		r.binary, err = filepath.Abs(r.binary)
	}
	if err != nil {
		return err
	}
	runs := make(chan run)
	var wg sync.WaitGroup
	for range r.jobs {
		wg.Go(func() {
			for s := range runs {
				r.seed(s)
			}
		})
	}
	for s := r.first; s < r.first+r.seeds; s++ {
		for _, test := range r.tests {
			runs <- run{test, s}
		}
	}
	close(runs)
	wg.Wait()
	fmt.Printf("%d seeds of %s: %d failed; %d run twice, %d of them not the same\n", r.seeds, strings.Join(r.tests, " and "), r.failed, r.checked, r.differs)
	if r.failed > 0 {
		return errors.New("a seed failed")
	}
	return nil
}

// build empties the output directory, and makes the test binary there.
func (r *runner) build() error {
	if err := os.RemoveAll(r.dir); err != nil {
		return err
	}
	if err := os.MkdirAll(r.dir, 0o755); err != nil {
		return err
	}
	name, err := overlay(r.dir)
	if err != nil {
		return err
	}
	r.binary = filepath.Join(r.dir, "testcluster.test")
	cmd := exec.Command("go", "test", "-c", "-overlay", name, "-o", r.binary, "./testcluster")
	cmd.Dir = r.repo
	cmd.Env = append(os.Environ(), "GOEXPERIMENT=norandomizedheapbase64", "GOFLAGS=")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go test -c: %w\n%s", err, out)
	}
	return nil
}

// long is the simulation whose runs of one seed stay identical for a long time, but usually not to
// the end. Replay prints where they diverge and does not count that as a failure.
const long = "TestLife"

// run is a seed of one of the simulations.
type run struct {
	test string
	seed uint64
}

func (s run) String() string { return fmt.Sprintf("%s, seed %d", s.test, s.seed) }

// seed runs a seed, once or twice.
func (r *runner) seed(s run) {
	first, ok := r.once(s, "a")
	if !ok || r.twice == 0 || (s.seed-r.first)%r.twice != 0 {
		return
	}
	second, ok := r.once(s, "b")
	if !ok {
		return
	}
	same := bytes.Equal(first, second)
	if !same {
		fmt.Printf("%v: two runs differ: %s\n", s, difference(first, second))
	}
	if !same && s.test != long {
		third, ok := r.once(s, "c")
		if ok && !bytes.Equal(third, first) && !bytes.Equal(third, second) {
			r.fail(s, "c", "three runs, and no two are the same")
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checked++
	if !same {
		r.differs++
	}
}

// summary matches the parts of a run's output that Replay prints.
var summary = regexp.MustCompile(`\d+ encodes, \d+ decodes, \d+ rebuilds|trace [0-9a-f]{16} of \d+ events`)

// once runs a seed in its own process and returns the trace. Every run of a seed uses the same
// directory names.
func (r *runner) once(s run, which string) ([]byte, bool) {
	dir := filepath.Join(r.dir, fmt.Sprintf("%s-%d", s.test, s.seed))
	tmp := filepath.Join(dir, "tmp")
	defer os.RemoveAll(dir)
	if err := os.MkdirAll(tmp, 0o755); err != nil {
		r.fail(s, which, err.Error())
		return nil, false
	}
	cmd := exec.Command(r.binary, "-test.v", "-test.timeout=20m", "-test.run=^"+s.test+"$")
	cmd.Dir = filepath.Join(r.repo, "testcluster")
	// Keep the environment minimal, because its size shifts the addresses of what follows it in
	// memory.
	cmd.Env = []string{
		"PATH=/usr/bin:/bin", "HOME=/", "TMPDIR=" + tmp, "DFS_SIM_TRACE=" + dir,
		fmt.Sprintf("DFS_TEST_SEED=%d", s.seed), "DFS_TEST_SOAK=1",
		"GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=3GiB", "GODEBUG=memprofilerate=0",
	}
	if level := os.Getenv("DFS_TEST_LOG"); level != "" {
		cmd.Env = append(cmd.Env, "DFS_TEST_LOG="+level)
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.fail(s, which, fmt.Sprintf("%v\n%s", err, out))
		return nil, false
	}
	trace, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("seed-%d.trace", s.seed)))
	if err != nil {
		r.fail(s, which, err.Error())
		return nil, false
	}
	if which == "a" {
		fmt.Printf("%v: %s\n", s, bytes.Join(summary.FindAll(out, -1), []byte(", ")))
	}
	return trace, true
}

func (r *runner) fail(s run, which, what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed++
	log := filepath.Join(r.dir, fmt.Sprintf("%s-%d-%s.log", s.test, s.seed, which))
	_ = os.WriteFile(log, []byte(what), 0o644) // its tail is printed in any case
	lines := strings.Split(strings.TrimSpace(what), "\n")
	if len(lines) > 40 {
		lines = lines[len(lines)-40:]
	}
	fmt.Printf("%v FAILED (%s; again: make sim SIMS=%s SEED=%d):\n%s\n",
		s, log, s.test, s.seed, strings.Join(lines, "\n"))
}

// difference describes where two traces first differ.
func difference(a, b []byte) string {
	la, lb := strings.Split(string(a), "\n"), strings.Split(string(b), "\n")
	for i := range min(len(la), len(lb)) {
		if la[i] != lb[i] {
			return fmt.Sprintf("event %d of %d:\n  %s\n  %s", i+1, len(la)-1, la[i], lb[i])
		}
	}
	return fmt.Sprintf("%d and %d events", len(la)-1, len(lb)-1)
}
