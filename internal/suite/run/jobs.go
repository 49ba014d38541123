package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"dfs/internal/suite"
)

// shardSize is the most tests that share a process. It does not depend on the machine, so a test
// has the same neighbors everywhere.
const shardSize = 20

// A job is one process that runs some tests of a package.
type job struct {
	mode
	pkg   *pkg
	tests []test
	alone bool   // its test does not share a process, because it may take long or needs the network
	seed  uint64 // 0: the tests use their fixed seeds
}

// plan returns the jobs for the tests whose labels are wanted. Those that may take long come first,
// and the packages take turns, so that tests which wait run beside tests which compute.
func plan(m mode, packages []*pkg, wanted func(label string) bool) []job {
	var jobs []job
	for _, p := range packages {
		if m.packages != nil && !m.packages(p) {
			continue
		}
		j := job{mode: m, pkg: p}
		var shared []test
		for _, t := range p.tests {
			switch {
			case !m.takes(t) || !wanted(j.label(t.name)):
			case !m.short && (t.soaks || t.downloads || t.deferred) || m.selector == "fuzz":
				jobs = append(jobs, job{mode: m, pkg: p, tests: []test{t}, alone: true})
			default:
				shared = append(shared, t)
			}
		}
		for j.tests = range slices.Chunk(shared, shardSize) {
			jobs = append(jobs, j)
		}
	}
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Compare(a.turn(), b.turn()) })
	return jobs
}

func countTests(jobs []job) (n int) {
	for _, j := range jobs {
		n += len(j.tests)
	}
	return n
}

// turn spreads the jobs of each package evenly over a run. Packages with one job fill the end of
// a short mode. In the others they come first, because such a job may take minutes.
func (j job) turn() float64 {
	at := slices.Index(j.pkg.tests, j.tests[0])
	if j.short {
		at = slices.Index(j.pkg.tests, j.tests[len(j.tests)-1]) + 1
	}
	position := float64(at) / float64(len(j.pkg.tests))
	if j.alone {
		return position / 2
	}
	return position
}

// label names one of the job's tests. The flag -only matches it.
func (j job) label(test string) string { return j.name + " " + j.pkg.dir + " " + test }

func (j job) String() string {
	if len(j.tests) == 1 {
		return j.label(j.tests[0].name)
	}
	return fmt.Sprintf("%s and %d more", j.label(j.tests[0].name), len(j.tests)-1)
}

func (m mode) buildFlags() []string {
	if m.race {
		return []string{"-race"}
	}
	return nil
}

// testFlags returns the flags that select the job's tests, each after the prefix.
func (j job) testFlags(prefix string) []string {
	var names []string
	for _, t := range j.tests {
		names = append(names, t.name)
	}
	flags := []string{prefix + "timeout=" + cmp.Or(j.timeout, "40m"), prefix + cmp.Or(j.selector, "run") + "=^(" + strings.Join(names, "|") + ")$"}
	if j.selector != "" {
		flags = append(flags, prefix+"run=^$", prefix+j.limit)
	}
	if j.short {
		flags = append(flags, prefix+"short")
	}
	return flags
}

// environment returns the variables that decide what the job's tests do.
func (j job) environment() []string {
	env := []string{fmt.Sprint("RAPID_SEED=", max(j.seed, 1))}
	if j.seed != 0 {
		env = append(env, fmt.Sprint(suite.SeedVariable, "=", j.seed))
	}
	if j.soak {
		env = append(env, suite.SoakVariable+"=1")
	}
	if j.defers {
		env = append(env, suite.CIVariable+"=1")
	}
	return env
}

// commandLine returns the shell command that runs the job's tests without this program.
func (j job) commandLine() string {
	words := slices.Concat(j.environment(), []string{"go test -count=1"}, j.buildFlags(), []string{"./" + j.pkg.dir})
	for _, flag := range j.testFlags("-") {
		if name, pattern, ok := strings.Cut(flag, "=^"); ok {
			flag = name + " '^" + pattern + "'"
		}
		words = append(words, flag)
	}
	return strings.Join(words, " ")
}
