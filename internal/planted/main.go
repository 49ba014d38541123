// Command planted checks that the tests find deliberate bugs. Run it in the repository's root:
//
//	go run ./internal/planted [-v] [REGEXP]
//
// The tables in the directory bugs describe each bug as a replacement in one function, and name the
// test that must find it. That test must pass without the bug, and fail with it. The bugs exist
// only in an overlay for the go command, so the sources never change. REGEXP selects bugs by
// "TABLE: TITLE", and -v prints how each test has failed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

func main() {
	verbose := flag.Bool("v", false, "print the output of the tests")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	t := trial{root: ".", out: os.Stdout, verbose: *verbose}
	if err := t.run(ctx, flag.Arg(0)); err != nil {
		fmt.Fprintln(os.Stderr, "planted:", err)
		os.Exit(1)
	}
}

// A trial plants bugs in a repository.
type trial struct {
	root    string
	out     io.Writer
	verbose bool

	dir, overlay string
	baselines    map[string]error // by test, the result of its run without a bug
}

// run tries the bugs whose names match a regular expression, and fails if any is not found.
func (t *trial) run(ctx context.Context, pattern string) error {
	only, err := regexp.Compile(pattern)
	if err != nil {
		return err
	}
	if t.root, err = filepath.Abs(t.root); err != nil {
		return err
	}
	bugs, err := readBugs(t.root, only)
	if err != nil {
		return err
	}
	if t.dir, err = os.MkdirTemp("", "dfs-planted-"); err != nil {
		return err
	}
	defer os.RemoveAll(t.dir)
	if t.overlay, err = writeOverlay(t.root, t.dir, bugs); err != nil {
		return err
	}
	for _, b := range bugs { // a bug that no longer compiles should not end the run after an hour
		pkg, _, _ := strings.Cut(b.Test, " ")
		if _, err := t.build(ctx, pkg); err != nil {
			return err
		}
	}
	t.baselines = map[string]error{}
	missed := 0
	var failures error // a run takes long, so one broken test does not end it
	for _, b := range bugs {
		found, output, err := t.try(ctx, b)
		if errors.Is(err, errBroken) && ctx.Err() == nil {
			fmt.Fprintf(t.out, "BROKEN  %s (%s)\n", b.name, b.Test)
			if !errors.Is(failures, err) {
				failures = errors.Join(failures, err)
			}
			continue
		} else if err != nil {
			return errors.Join(failures, err)
		}
		verdict := "found "
		if !found {
			verdict = "MISSED"
			missed++
		}
		fmt.Fprintf(t.out, "%s  %s (%s)\n", verdict, b.name, b.Test)
		if !found || t.verbose {
			fmt.Fprintf(t.out, "%s", output)
		}
	}
	if missed > 0 {
		failures = errors.Join(failures, fmt.Errorf("the tests have missed %d of %d bugs", missed, len(bugs)))
	}
	return failures
}

var errBroken = errors.New("fails without a bug")

// try runs the test of one bug. An error means that the run says nothing about the bug.
func (t *trial) try(ctx context.Context, b bug) (found bool, output []byte, err error) {
	pkg, test, _ := strings.Cut(b.Test, " ")
	says, err := regexp.Compile(b.Says)
	if err != nil {
		return false, nil, fmt.Errorf("%s: %w", b.name, err)
	}
	binary, err := t.build(ctx, pkg)
	if err != nil {
		return false, nil, err
	}
	run := func(bug string) ([]byte, error) {
		cmd := exec.CommandContext(ctx, binary, "-test.failfast", "-test.timeout=20m", "-test.run=^"+test+"$")
		cmd.Dir, cmd.Env = filepath.Join(t.root, pkg), append(os.Environ(), bugVariable+"="+bug, "RAPID_SEED=1")
		return cmd.CombinedOutput()
	}
	if _, ran := t.baselines[b.Test]; !ran {
		if output, err = run(""); err != nil {
			err = fmt.Errorf("%s %w: %w\n%s", b.Test, errBroken, err, output)
		}
		t.baselines[b.Test] = err
	}
	if err := t.baselines[b.Test]; err != nil {
		return false, nil, err
	}
	output, err = run(b.name)
	return err != nil && says.Match(output), output, ctx.Err()
}

// build returns the test binary of a package, with all bugs of the trial.
func (t *trial) build(ctx context.Context, pkg string) (string, error) {
	binary := filepath.Join(t.dir, pkg+".test")
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	cmd := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", t.overlay, "-o", binary, "./"+pkg)
	cmd.Dir = t.root
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the tests of %s: %w\n%s", pkg, err, output)
	}
	return binary, nil
}
