// Command bench measures the rows of the tables in docs/reference/performance.md on real processes
// and a real disk. It starts the recommended cluster with `dfs local`: three masters and four
// chunkservers, with TLS. The SDK and the mount read through sockets, as on another machine.
//
// It alternates each row with a baseline in the same run (A B A B …), so that noise on the machine
// affects both alike, and reports their medians and the ratio. No test depends on the results.
//
// With -base the baseline is another commit (compare.go). Exit status: 0 nothing is slower; 1 a row
// is slower than at that commit; 2 the measurement failed.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/pprof"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"dfs/bench/internal/stats"
)

// row is one line of the table. run and base return a value in the row's unit; base may be nil.
type row struct {
	name   string
	unit   string  // of both values
	target float64 // for the ratio, or for the value if base is nil; 0 means none
	lower  bool    // lower is better: target is an upper bound
	// absolute means that target applies to the value even though there is a baseline.
	absolute bool
	run      func(context.Context, *env) (float64, error)
	base     func(context.Context, *env) (float64, error)
	floor    func(loopCosts) float64 // of the CPU time per GiB; may be nil
	rounds   int                     // if not 0, an upper limit for the -rounds flag
	usesBase bool                    // the row runs the base's client against this build, so there is nothing to compare
	onlyDFS  bool                    // with -peers, other systems skip the row
}

// errSkipped means that this build or this machine cannot run a row.
var errSkipped = errors.New("skipped")

// result is a row's record in the JSON file.
type result struct {
	Row         string      `json:"row"`
	System      string      `json:"system,omitempty"` // in a comparison with peers
	Unit        string      `json:"unit"`
	Value       float64     `json:"value"`
	Base        float64     `json:"base,omitempty"`
	Ratio       float64     `json:"ratio,omitempty"`
	Spread      float64     `json:"spread,omitempty"` // of the ratio to the base, or to the best peer
	Target      float64     `json:"target"`
	LowerBetter bool        `json:"lower_is_better,omitempty"`
	Met         bool        `json:"met"`
	Values      []float64   `json:"values"`
	Bases       []float64   `json:"bases,omitempty"`
	CPUPerGiB   float64     `json:"cpu_seconds_per_gib,omitempty"`
	FloorPerGiB float64     `json:"floor_cpu_seconds_per_gib,omitempty"`
	PerFile     *masterWork `json:"per_file,omitempty"`
	Latencies   *latencies  `json:"latencies,omitempty"` // in a comparison with peers
	// CPU time of all processes, for the row and for a baseline that also consists of calls.
	CPUPerCall     float64 `json:"cpu_microseconds_per_call,omitempty"`
	BaseCPUPerCall float64 `json:"base_cpu_microseconds_per_call,omitempty"`
}

func main() {
	dfsBin := flag.String("dfs", "bin/dfs", "the dfs binary under test")
	jsonOut := flag.String("json", "", "file to write the results to")
	match := flag.String("rows", ".", "regular expression that selects the rows to measure")
	rounds := flag.Int("rounds", 5, "number of times to measure each row")
	mostRounds := flag.Int("most-rounds", 0, "add rounds up to this number, until a row's ratio repeats within a fifth")
	dir := flag.String("dir", "out", "directory on the disk to measure; the files created there are removed afterwards")
	mib := flag.Int("mib", 1024, "size of the streamed file, in MiB")
	files := flag.Int("files", 1_000_000, "number of files for the row that measures the master's memory")
	changes := flag.Int("changes", 600_000, "number of changes for the rows that measure the master's disk usage")
	window := flag.Duration("window", 2*time.Second, "duration of each rate measurement")
	profile := flag.String("cpuprofile", "", "file for a CPU profile of this process, the client")
	base := flag.String("base", "", "commit to compare with: alternate between the two builds, and report the rows that became slower")
	baseBin := flag.String("base-dfs", "", "the dfs binary of an earlier release, for the rows that measure its client; -base builds one")
	trials := flag.Int("stalls", 0,
		"instead of the rows, freeze and kill each server this many times, and print how long clients stall; -rows selects chunkserver or master")
	serve := flag.String("serve", "", "used by -base: measure this row once for each line of input, and print the result")
	plain := flag.Bool("plain", false, "measure a cluster with one master and no TLS, and add the rows that need one")
	peers := flag.Bool("peers", false, "compare mounts of dfs with MooseFS and SeaweedFS, if their programs are in PATH")
	systems := flag.String("systems", ".", "with -peers, regular expression that selects the systems; -base-dfs adds the system \"base\"")
	onLAN := flag.Bool("lan", false, "with -peers, make round trips take 0.4 ms, and the masters' syncs 5 ms")
	subtree := flag.String("subtree", "", "with -peers, a directory in Go's src/crypto that replaces the whole, for shorter runs")
	hardDisks := flag.Bool("hard-disks", false, "like -peers, but on simulated hard disks, and with rows for those")
	wide := flag.Bool("wide", false, "like -hard-disks, but measure one stream on six slow disks, against the rate of one")
	closed := flag.Bool("closed-files", false, "measure programs that write many files on simulated hard disks, beside ext4 and the base")
	serveDisk := flag.String("serve-disk", "", "used by -hard-disks: simulate a disk whose blocks are in this file")
	delay := flag.String("serve-delay", "", "used by -lan: delay packets or syncs")
	flag.Parse()
	if (*onLAN || *subtree != "") && !*peers {
		fmt.Fprintln(os.Stderr, "bench: -lan and -subtree need -peers")
		os.Exit(2)
	}
	if *rounds < 1 || *mib < 4 || *mib%4 != 0 || *hardDisks && *mib%8 != 0 {
		fmt.Fprintln(os.Stderr, "bench: -rounds must be positive, and -mib a positive multiple of 4, or of 8 with -hard-disks")
		os.Exit(2)
	}
	e := &env{bin: *dfsBin, baseBin: *baseBin, dir: *dir, servers: defaultServers, streamBytes: int64(*mib) << 20, files: *files, changes: *changes, window: *window}
	e.mostRounds, e.onLAN, e.subtree = *mostRounds, *onLAN, *subtree
	if !*plain {
		e.setup = recommended
	}
	// Catch interrupts, so that the clusters are still stopped.
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	err := profiled(*profile, func() error {
		if *serveDisk != "" {
			return serveHardDisk(*serveDisk, *wide)
		}
		if *delay != "" {
			return serveDelay(*delay)
		}
		if *trials > 0 {
			return stalls(ctx, e, *match, *jsonOut, *trials)
		}
		if *closed {
			return compareClosed(ctx, e, *match, *base, *rounds)
		}
		all := rows(*plain)
		switch e.hardDisks, e.wide = *hardDisks || *wide, *wide; {
		case e.wide:
			all = wideRows()
		case e.hardDisks:
			all = hardDiskRows()
		case *peers:
			all = peerRows()
		}
		chosen, err := choose(all, *match, *serve)
		switch {
		case err != nil:
			return err
		case *peers || e.hardDisks:
			return comparePeers(ctx, e, chosen, *systems, *jsonOut, *rounds)
		case *base != "":
			return compare(ctx, e, *base, chosen, *rounds, []string{
				"-dir", *dir, "-mib", strconv.Itoa(*mib), "-files", strconv.Itoa(*files),
				"-changes", strconv.Itoa(*changes), "-window", window.String(), "-plain=" + strconv.FormatBool(*plain),
			})
		case *serve != "":
			return e.withCluster(ctx, func() error { return serveRow(ctx, e, chosen[0], os.Stdin, os.Stdout) })
		}
		return e.withCluster(ctx, func() error { return run(ctx, e, chosen, *jsonOut, *rounds) })
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		if errors.Is(err, errSlower) {
			os.Exit(1)
		}
		os.Exit(2)
	}
}

// choose returns the rows whose names match, or the one with exactly this name.
func choose(rows []row, match, name string) ([]row, error) {
	want, err := regexp.Compile(match)
	if err != nil {
		return nil, fmt.Errorf("-rows %q: %w", match, err)
	}
	var chosen []row
	for _, r := range rows {
		if name == r.name || name == "" && want.MatchString(r.name) {
			chosen = append(chosen, r)
		}
	}
	if len(chosen) == 0 {
		return nil, fmt.Errorf("no row matches %q", cmp.Or(name, match))
	}
	return chosen, nil
}

// profiled runs f and writes a CPU profile of it; an empty path means none.
func profiled(path string, f func() error) error {
	if path == "" {
		return f()
	}
	out, err := os.Create(path)
	if err != nil {
		return err
	}
	if err := pprof.StartCPUProfile(out); err != nil {
		return errors.Join(err, out.Close())
	}
	err = f()
	pprof.StopCPUProfile()
	return errors.Join(err, out.Close())
}

// makeWorkDir creates the parent of the clusters' directories. When ext4 without a journal creates
// a file, it examines every inode in the block group that was deleted in the last minutes. The T
// attribute, which other file systems may not support, gives each subdirectory its own block group,
// so that a cluster does not pay for its predecessors' deletions.
func makeWorkDir(dir string) error {
	err := os.MkdirAll(dir, 0o755)
	_ = exec.Command("chattr", "+T", dir).Run()
	return err
}

// withCluster runs f with a cluster in a temporary directory, and removes both afterwards.
func (e *env) withCluster(ctx context.Context, f func() error) (err error) {
	if err := makeWorkDir(e.dir); err != nil {
		return err
	}
	if e.dir, err = os.MkdirTemp(e.dir, "_bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(e.dir)
	if err := e.start(ctx); err != nil {
		return err
	}
	defer e.stop()
	return f()
}

// run measures the rows, and prints and saves the results.
func run(ctx context.Context, e *env, chosen []row, jsonOut string, rounds int) error {
	var results []result
	for _, r := range chosen {
		res, err := measure(ctx, e, r, rounds)
		if errors.Is(err, errSkipped) {
			fmt.Fprintf(os.Stderr, "%-44s %v\n", r.name, err)
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
		results = append(results, res)
		fmt.Fprintf(os.Stderr, "%-44s %s\n", r.name, summary(res))
	}
	printTable(results)
	return writeJSON(jsonOut, results)
}

// measure alternates base and run, and takes the medians.
func measure(ctx context.Context, e *env, r row, rounds int) (result, error) {
	most := e.mostRounds
	if r.rounds > 0 {
		rounds, most = min(rounds, r.rounds), min(most, r.rounds)
	}
	res := result{Row: r.name, Unit: r.unit, Target: r.target, LowerBetter: r.lower}
	e.cpuPerGiB = nil
	var ofBase, ofRow, floors []float64
	var perFile []*masterWork
	for round := 0; round < rounds || round < most && res.Spread > stats.SteadySpread; round++ {
		e.cpuPerCall, e.perFile = nil, nil
		if r.floor != nil {
			costs, err := e.measureLoops()
			if err != nil {
				return res, fmt.Errorf("floor: %w", err)
			}
			floors = append(floors, r.floor(costs))
		}
		if r.base != nil {
			b, err := r.base(ctx, e)
			if errors.Is(err, errSkipped) {
				return res, err
			}
			if err != nil {
				return res, fmt.Errorf("base: %w", err)
			}
			res.Bases = append(res.Bases, b)
		}
		ofBase, e.cpuPerCall = append(ofBase, e.cpuPerCall...), nil
		v, err := r.run(ctx, e)
		if err != nil {
			return res, err
		}
		if res.Values = append(res.Values, v); r.base != nil {
			res.Spread = stats.Spread(res.Values, res.Bases)
		}
		ofRow = append(ofRow, e.cpuPerCall...)
		perFile = append(perFile, e.perFile)
	}
	res.FloorPerGiB, res.PerFile = stats.Median(floors), medianWork(perFile)
	res.Value, res.Base = stats.Median(res.Values), stats.Median(res.Bases)
	res.CPUPerGiB, res.CPUPerCall, res.BaseCPUPerCall = stats.Median(e.cpuPerGiB), stats.Median(ofRow), stats.Median(ofBase)
	judged := res.Value
	if r.base != nil {
		res.Ratio = res.Value / res.Base
		if !r.absolute {
			judged = res.Ratio
		}
	}
	res.Met = judged >= r.target
	if r.lower && r.target != 0 {
		res.Met = judged <= r.target
	}
	return res, nil
}

// resultOf returns the result of a row without a baseline or a target.
func resultOf(row, unit string, values []float64) result {
	return result{Row: row, Unit: unit, Value: stats.Median(values), Values: values, Met: true}
}

func summary(r result) string {
	s := fmt.Sprintf("%.4g %s", r.Value, r.Unit)
	if r.Base > 0 {
		s += fmt.Sprintf("   base %.4g   ratio %.2f", r.Base, r.Ratio)
	}
	if r.Target != 0 {
		s += fmt.Sprintf("   target %.4g", r.Target)
	}
	if r.CPUPerGiB > 0 {
		s += fmt.Sprintf("   %.2f CPU s/GiB", r.CPUPerGiB)
	}
	if r.FloorPerGiB > 0 {
		s += fmt.Sprintf(" (floor %.2f)", r.FloorPerGiB)
	}
	if r.PerFile != nil {
		s += fmt.Sprintf("   %v", r.PerFile)
	}
	if r.CPUPerCall > 0 {
		s += fmt.Sprintf("   %.0f CPU µs/call", r.CPUPerCall)
	}
	if r.BaseCPUPerCall > 0 {
		s += fmt.Sprintf(" (base %.0f)", r.BaseCPUPerCall)
	}
	if !r.Met {
		s += "   BELOW TARGET"
	}
	return s
}

func printTable(results []result) {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "row\tvalue\tbase\tratio\ttarget\tCPU\tfloor\tper file\t")
	for _, r := range results {
		base, ratio, cpu := "–", "–", "–"
		if r.Base > 0 {
			base, ratio = fmt.Sprintf("%.4g", r.Base), fmt.Sprintf("%.2f", r.Ratio)
		}
		if r.CPUPerGiB > 0 {
			cpu = fmt.Sprintf("%.2f s/GiB", r.CPUPerGiB)
		}
		if r.CPUPerCall > 0 {
			cpu = fmt.Sprintf("%.0f µs/call", r.CPUPerCall)
		}
		floor := "–"
		if r.FloorPerGiB > 0 {
			floor = fmt.Sprintf("%.2f s/GiB (× %.1f)", r.FloorPerGiB, r.CPUPerGiB/r.FloorPerGiB)
		}
		target := fmt.Sprintf("≥ %.4g", r.Target)
		switch {
		case r.Target == 0:
			target = "–"
		case r.LowerBetter:
			target = fmt.Sprintf("≤ %.4g", r.Target)
		}
		mark := ""
		if !r.Met {
			mark = "below target"
		}
		fmt.Fprintf(w, "%s\t%.4g %s\t%s\t%s\t%s\t%s\t%s\t%v\t%s\n", r.Row, r.Value, r.Unit, base, ratio, target, cpu, floor, r.PerFile, mark)
	}
	w.Flush()
}

// writeJSON saves the results, with the machine and the commit for later comparisons. It does
// nothing if the path is empty.
func writeJSON(path string, results []result) error {
	if path == "" {
		return nil
	}
	commit, err := exec.Command("git", "rev-parse", "--short", "HEAD").Output()
	if err != nil {
		commit = []byte("unknown")
	}
	doc := struct {
		Time    time.Time `json:"time"`
		Commit  string    `json:"commit"`
		Go      string    `json:"go"`
		CPUs    int       `json:"cpus"`
		CPU     string    `json:"cpu"`
		Results []result  `json:"results"`
	}{time.Now().UTC(), strings.TrimSpace(string(commit)), runtime.Version(), runtime.NumCPU(), cpuModel(), results}
	b, err := json.MarshalIndent(doc, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(b, '\n'), 0o644)
}

func cpuModel() string {
	b, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return "unknown"
	}
	for line := range strings.Lines(string(b)) {
		if name, ok := strings.CutPrefix(line, "model name"); ok {
			return strings.TrimSpace(strings.TrimLeft(strings.TrimSpace(name), ":"))
		}
	}
	return "unknown"
}
