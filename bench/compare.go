package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"dfs/bench/internal/stats"
)

// Two builds are compared row by row. For each row, each build gets its own cluster and its own
// client process, which is this program compiled against that build's SDK. The runs alternate (base
// new new base …), so that other activity on the machine affects both alike.

// errSlower means that a row is slower than in the base commit.
var errSlower = errors.New("slower than the base")

// sample is the result of one run of a row in one build.
type sample struct {
	Value float64 `json:"value"` // in the row's unit
	// CPU is the CPU time of all processes: per call, per GiB or in total, depending on the row. It
	// is 0 if unknown.
	CPU   float64 `json:"cpu"`
	Error string  `json:"error,omitempty"`
	// Skipped is the reason why the build cannot run the row.
	Skipped string      `json:"skipped,omitempty"`
	PerFile *masterWork `json:"per_file,omitempty"`
}

// serveRow measures a row once for each input line, and prints the sample as JSON.
func serveRow(ctx context.Context, e *env, r row, in io.Reader, out io.Writer) error {
	for lines := bufio.NewScanner(in); lines.Scan(); {
		e.cpuPerGiB, e.cpuPerCall, e.perFile = nil, nil, nil
		before := e.cpuSeconds()
		value, err := r.run(ctx, e)
		one := sample{Value: value, PerFile: e.perFile, CPU: max(0, e.cpuSeconds()-before)} // the sum drops if processes were restarted
		if all := slices.Concat(e.cpuPerGiB, e.cpuPerCall); len(all) > 0 {
			one.CPU = all[len(all)-1]
		}
		if errors.Is(err, errSkipped) {
			one = sample{Skipped: strings.TrimPrefix(err.Error(), errSkipped.Error()+": ")}
		} else if err != nil {
			one = sample{Error: err.Error()}
		}
		if err := json.NewEncoder(out).Encode(one); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// side is one of the two builds.
type side struct {
	bench, dfs string // paths of the binaries
}

// makeRunDir creates a new directory in the work directory, and returns its absolute path.
func makeRunDir(work, prefix string) (string, error) {
	if err := makeWorkDir(work); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(work, prefix)
	if err != nil {
		return "", err
	}
	return filepath.Abs(dir)
}

// compare measures the rows in this build and in a commit, and prints the differences. It returns
// errSlower if a row has become slower.
func compare(ctx context.Context, e *env, commit string, chosen []row, rounds int, flags []string) (err error) {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := makeRunDir(e.dir, "_base-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	old, err := buildSide(ctx, commit, dir)
	if err != nil {
		return fmt.Errorf("building %s: %w", commit, err)
	}
	sides := [2]side{old, {bench: self, dfs: e.bin}}
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "row\tbase %s\tnew\tratio\tspread\tCPU ratio\tspread\tverdict\n", commit)
	slower, failed := false, 0
	var withBase []row
	for _, r := range chosen {
		if r.usesBase {
			withBase = append(withBase, r)
			continue
		}
		runs, err := measureBoth(ctx, sides, r, rounds, flags)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if errors.Is(err, errSkipped) {
			fmt.Fprintf(w, "%s\t\t\t\t\t\t\t%s\n", r.name, err)
			continue
		}
		if err != nil {
			failed++
			fmt.Fprintf(w, "%s\t\t\t\t\t\t\tnot compared: %s\n", r.name, strings.ReplaceAll(err.Error(), "\n", " "))
			continue
		}
		c := judge(r, runs[0], runs[1])
		slower = slower || c.verdict < 0
		fmt.Fprintf(w, "%s\t%.4g %s\t%.4g\t%.2f\t±%.0f %%\t%s\t%s\n", r.name, c.time.base, r.unit, c.time.now,
			c.time.now/c.time.base, 100*c.time.spread, c.cpu.columns(), c.String()+perFileChange(runs))
		fmt.Fprintf(os.Stderr, "%-60s %.2f  CPU %s  %s\n", r.name, c.time.now/c.time.base, c.cpu.columns(), c)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	if e.baseBin = old.dfs; withBase != nil {
		if err := e.withCluster(ctx, func() error { return run(ctx, e, withBase, "", rounds) }); err != nil {
			return err
		}
	}
	switch {
	case slower:
		return errSlower
	case failed > 0:
		return fmt.Errorf("%d rows could not be compared", failed)
	}
	return nil
}

// perFileChange describes the counts per file of both builds, if the row has them.
func perFileChange(runs [2][]sample) string {
	var counts [2][]*masterWork
	for i, all := range runs {
		for _, one := range all {
			counts[i] = append(counts[i], one.PerFile)
		}
	}
	if medianWork(counts[1]) == nil {
		return ""
	}
	return fmt.Sprintf("; %v per file (base %v)", medianWork(counts[1]), medianWork(counts[0]))
}

// buildSide builds a commit's dfs, and this bench against that commit's SDK. If the SDK lacks
// something, it builds the bench without the newer rows.
func buildSide(ctx context.Context, commit, dir string) (side, error) {
	do := func(name string, args ...string) error {
		cmd := interruptOnCancel(exec.CommandContext(ctx, name, args...))
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s %s: %w: %s", name, args[0], err, bytes.TrimSpace(out))
		}
		return nil
	}
	root, err := exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return side{}, fmt.Errorf("git rev-parse: %w", err)
	}
	top := strings.TrimSpace(string(root))
	archive := filepath.Join(dir, "sources.tar")
	if err := do("git", "-C", top, "archive", "-o", archive, commit); err != nil {
		return side{}, err
	}
	if err := do("tar", "xf", archive); err != nil {
		return side{}, err
	}
	const today = "bench-of-today"
	sources, err := filepath.Glob(filepath.Join(top, "bench", "*.go"))
	if err != nil {
		return side{}, err
	}
	if err := os.Mkdir(filepath.Join(dir, today), 0o755); err != nil {
		return side{}, err
	}
	for _, name := range sources {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return side{}, err
		}
		if err := os.WriteFile(filepath.Join(dir, today, filepath.Base(name)), text, 0o644); err != nil {
			return side{}, err
		}
	}
	s := side{bench: filepath.Join(dir, "bin", "bench"), dfs: filepath.Join(dir, "bin", "dfs")}
	if err := do("go", "build", "-ldflags", "-X main.version="+commit, "-o", s.dfs, "./cmd/dfs"); err != nil {
		return side{}, err
	}
	for _, tags := range []string{"", "base"} {
		if err = do("go", "build", "-tags", tags, "-o", s.bench, "./"+today); err == nil || ctx.Err() != nil {
			return s, ctx.Err()
		}
	}
	return side{}, err
}

// interruptOnCancel makes cancellation send SIGINT, so that the command cleans up after itself.
func interruptOnCancel(cmd *exec.Cmd) *exec.Cmd {
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGINT) }
	cmd.WaitDelay = time.Minute
	return cmd
}

// measurer is a process that measures one row of one build.
type measurer struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *json.Decoder
}

func startMeasurer(ctx context.Context, s side, r row, flags []string) (*measurer, error) {
	m := &measurer{cmd: interruptOnCancel(exec.CommandContext(ctx, s.bench, append([]string{"-serve", r.name, "-dfs", s.dfs}, flags...)...))}
	m.cmd.Stderr = os.Stderr
	in, err := m.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := m.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	m.in, m.out = in, json.NewDecoder(out)
	return m, m.cmd.Start()
}

// once requests one measurement of the row.
func (m *measurer) once() (sample, error) {
	var one sample
	_, err := io.WriteString(m.in, "\n")
	if err == nil {
		err = m.out.Decode(&one)
	}
	switch {
	case one.Skipped != "":
		err = fmt.Errorf("%w: %s", errSkipped, one.Skipped)
	case one.Error != "":
		err = errors.New(one.Error)
	}
	return one, err
}

// stop returns when the process has stopped its cluster.
func (m *measurer) stop() error { return errors.Join(m.in.Close(), m.cmd.Wait()) }

// measureBoth measures a row rounds times in each build, alternating between them.
func measureBoth(ctx context.Context, sides [2]side, r row, rounds int, flags []string) (runs [2][]sample, err error) {
	if r.rounds != 1 {
		err = measureAlternating(ctx, sides, r, flags, 0, 2*min(rounds, cmp.Or(r.rounds, rounds)), &runs)
		return runs, err
	}
	// A single run shows no spread, and a process does a shared run only once. So measure twice,
	// with new processes.
	for first := 0; first < 4 && err == nil; first += 2 {
		err = measureAlternating(ctx, sides, r, flags, first, first+2, &runs)
	}
	return runs, err
}

// measureAlternating does the runs numbered [first, end), with one process for each build.
func measureAlternating(ctx context.Context, sides [2]side, r row, flags []string, first, end int, runs *[2][]sample) (err error) {
	var both [2]*measurer
	for i, s := range sides {
		if both[i], err = startMeasurer(ctx, s, r, flags); err != nil {
			return errors.Join(err, stopAll(both[:i]))
		}
	}
	defer func() { err = errors.Join(err, stopAll(both[:])) }()
	for n := first; n < end; n++ {
		i := sideOfRun(n)
		one, err := both[i].once()
		if err != nil {
			return fmt.Errorf("%s: %w", [2]string{"base", "new"}[i], err)
		}
		runs[i] = append(runs[i], one)
	}
	return nil
}

func stopAll(all []*measurer) error {
	var errs []error
	for _, m := range all {
		errs = append(errs, m.stop())
	}
	return errors.Join(errs...)
}

// sideOfRun returns the build of the n-th run: base new new base, base new new base …
func sideOfRun(n int) int { return (n + 1) / 2 % 2 }

// medianPair holds the medians of two builds. spread is the largest difference between two runs of
// one build, relative to that build's median.
type medianPair struct{ base, now, spread float64 }

func mediansOf(runs [2][]sample, of func(sample) float64) medianPair {
	var medians [2]float64
	spread := 0.0
	for i, all := range runs {
		var values []float64
		for _, one := range all {
			values = append(values, of(one))
		}
		medians[i] = stats.Median(values)
		spread = max(spread, (slices.Max(values)-slices.Min(values))/medians[i])
	}
	return medianPair{medians[0], medians[1], spread}
}

func (f medianPair) columns() string {
	if !f.known() {
		return "–\t–"
	}
	return fmt.Sprintf("%.2f\t±%.0f %%", f.now/f.base, 100*f.spread)
}

func (f medianPair) known() bool { return f.base > 0 && f.now > 0 }

// tolerance is the largest relative difference at which two builds count as equal.
const tolerance = 0.05

// better returns 1 if the new median is better by more than both tolerance and the spread, -1 if it
// is worse by as much, and 0 otherwise.
func (f medianPair) better(lower bool) int {
	change := f.now/f.base - 1
	if math.Abs(change) <= max(tolerance, f.spread) {
		return 0
	}
	if change > 0 == lower {
		return -1
	}
	return 1
}

// comparison is the outcome of comparing a row in two builds.
type comparison struct {
	time, cpu medianPair
	verdict   int  // -1: slower, 1: faster
	byCPU     bool // time was too noisy
	unclear   bool // so was processor time
}

// judge compares two builds by their measured values. If the spread exceeds the tolerance, those
// values can show only a difference larger than the spread. Otherwise CPU time decides.
func judge(r row, base, now []sample) comparison {
	runs := [2][]sample{base, now}
	c := comparison{time: mediansOf(runs, func(one sample) float64 { return one.Value }), cpu: mediansOf(runs, func(one sample) float64 { return one.CPU })}
	c.verdict = c.time.better(r.lower)
	if c.verdict != 0 || c.time.spread <= tolerance {
		return c
	}
	if c.byCPU = c.cpu.known(); c.byCPU {
		c.verdict = c.cpu.better(true)
	}
	c.unclear = c.verdict == 0 && !(c.byCPU && c.cpu.spread <= tolerance)
	return c
}

func (c comparison) String() string {
	if c.unclear {
		return "too noisy to tell"
	}
	text := [3]string{"SLOWER", "same", "faster"}[c.verdict+1]
	if c.byCPU {
		text += ", by processor time"
	}
	return text
}
