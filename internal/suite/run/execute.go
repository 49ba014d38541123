package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// An executor builds test binaries, and runs jobs with them.
type executor struct {
	dir       string                // keeps the binaries and the logs
	test2json string                // the path of that Go tool
	builds    map[bool]func() error // by mode.race; each builds its binaries at its first call
}

func newExecutor(ctx context.Context, dir string, jobs []job, say func(line string)) (*executor, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	tool, err := exec.CommandContext(ctx, "go", "tool", "-n", "test2json").Output()
	if err != nil {
		return nil, fmt.Errorf("go tool test2json: %w", err)
	}
	e := &executor{dir, strings.TrimSpace(string(tool)), map[bool]func() error{}}
	for _, race := range []bool{false, true} {
		own := slices.DeleteFunc(slices.Clone(jobs), func(j job) bool { return j.race != race })
		e.builds[race] = sync.OnceValue(func() error { return e.build(ctx, own, say) })
	}
	return e, os.MkdirAll(filepath.Join(dir, "logs"), 0o755)
}

func (e *executor) binary(j job) string {
	return filepath.Join(e.dir, "bin"+strings.Join(j.buildFlags(), ""), j.pkg.binary)
}

// run runs a job. An error means that the run cannot go on; the result has the failures of tests.
func (e *executor) run(ctx context.Context, j job) (*result, error) {
	if err := e.builds[j.race](); err != nil {
		return nil, err
	}
	// The output goes to a file, because a daemon that a test leaves would keep a pipe open.
	name := strings.NewReplacer(" ", "-", "/", "-").Replace(j.label(j.tests[0].name))
	log, err := os.CreateTemp(filepath.Join(e.dir, "logs"), name+"-*.log")
	if err != nil {
		return nil, err
	}
	defer log.Close()
	r := &result{job: j, log: log.Name()}
	exit := e.execute(ctx, r, log)
	if _, ran := errors.AsType[*exec.ExitError](exit); ctx.Err() != nil || exit != nil && !ran {
		return nil, cmp.Or(context.Cause(ctx), exit)
	}
	if _, err := log.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	convert := exec.CommandContext(ctx, e.test2json, "-t")
	convert.Stdin = log
	events, err := convert.Output()
	if err != nil {
		return nil, fmt.Errorf("test2json: %w", err)
	}
	if err := r.read(events, exit); err != nil || len(r.failed) > 0 {
		return r, err
	}
	r.log = filepath.Join(e.dir, "logs", name+".log") // the next success replaces it
	return r, os.Rename(log.Name(), r.log)
}

// execute runs the process of a result's job, and records its times.
func (e *executor) execute(ctx context.Context, r *result, log *os.File) error {
	// A test that is stopped cannot remove its files. The name is short, as those of sockets must
	// be.
	tmp, err := os.MkdirTemp("", "")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	if err := os.Chmod(tmp, os.ModeSticky|0o777); err != nil { // some tests act as other users
		return err
	}
	j := r.job
	args := []string{e.binary(j), "-test.v=test2json", "-test.paniconexit0", "-test.parallel=3"}
	if j.selector == "fuzz" { // only the go command builds for fuzzing
		args = []string{"go", "test", "-vet=off", "-v", "-parallel=1", "-fuzzminimizetime=100x"}
	}
	cmd := confined(ctx, j.alone && j.tests[0].downloads, append(args, j.testFlags("-test.")...))
	cmd.Dir, cmd.Stdout, cmd.Stderr = j.pkg.dir, log, log
	// The race detector reports to files, because few tests read the output of their servers. By
	// default it would also make each process sleep for a second at its end.
	races := filepath.Join(tmp, "race")
	cmd.Env = slices.Concat(cmd.Environ(), []string{"TMPDIR=" + tmp, "GORACE=atexit_sleep_ms=0 log_path='" + races + "'"}, j.environment())
	began := time.Now()
	if err = cmd.Run(); cmd.ProcessState != nil {
		r.elapsed, r.cpu = time.Since(began), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()
	}
	return cmp.Or(appendFiles(log, races+".*"), err)
}

// appendFiles adds the files that match a pattern to a log.
func appendFiles(log io.Writer, pattern string) error {
	names, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		if _, err := log.Write(text); err != nil {
			return err
		}
	}
	return nil
}
