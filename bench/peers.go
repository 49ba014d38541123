package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"

	"dfs/bench/internal/stats"
	"dfs/internal/dfs"
)

// With -peers, bench compares mounts of dfs with those of other file systems. Each system has three
// chunkservers and three replicas on the same disk, and the systems take turns in every round.

// contender is a file system in the comparison.
type contender struct {
	name     string
	peer     bool     // dfs is compared with it
	programs []string // that must be in PATH
	// start starts the system in e.dir, and returns the directory in which workloads run.
	start       func(ctx context.Context, e *env) (string, error)
	onHardDisks bool // start obeys e.hardDisks
	onLAN       bool // start obeys e.lan

	env *env
}

// baseSystem is the name of the earlier build.
const baseSystem = "base"

// contenders returns the systems whose names match. The earlier build in baseBin may be one.
func contenders(names *regexp.Regexp, baseBin string) []*contender {
	all := []*contender{
		{name: "dfs", start: startDFS(recommended), onHardDisks: true, onLAN: true},
		{name: "dfs without TLS", start: startDFS(setup{threeMasters: true}), onHardDisks: true, onLAN: true},
		{name: "MooseFS", peer: true, programs: mooseFSPrograms, start: startMooseFS, onHardDisks: true, onLAN: true},
		{name: "SeaweedFS", peer: true, programs: []string{"weed"}, start: startSeaweedFS},
		{name: "local disk", start: func(_ context.Context, e *env) (string, error) { return e.dir, nil }},
	}
	if baseBin != "" {
		all = append(all, &contender{name: baseSystem, onHardDisks: true, onLAN: true, start: func(ctx context.Context, e *env) (string, error) {
			e.bin = baseBin
			return startDFS(recommended)(ctx, e)
		}})
	}
	return slices.DeleteFunc(all, func(c *contender) bool { return !names.MatchString(c.name) })
}

func startDFS(s setup) func(context.Context, *env) (string, error) {
	return func(ctx context.Context, e *env) (string, error) {
		if e.setup, e.servers = s, replicas; e.wide {
			e.servers = wideServers
		}
		if err := e.start(ctx); err != nil {
			return "", err
		}
		if e.lan != nil {
			if err := e.slowDownMasters(ctx); err != nil {
				return "", err
			}
		}
		if e.hardDisks {
			if err := e.moveToHardDisks(ctx); err != nil {
				return "", err
			}
		}
		err := e.ensureMount(ctx)
		return e.mount, err
	}
}

func peerRow(name, unit string, w work) row {
	return row{name: name, unit: unit, run: func(ctx context.Context, e *env) (float64, error) { return in(ctx, e, e.root, w) }}
}

// peerRows returns the rows of the comparison. Higher values are better, except for CPU times.
func peerRows() []row {
	return slices.Concat([]row{
		peerRow("stream: write until fsync", "MiB/s", writeUntilFsync(1)),
		peerRow("stream: write until fsync, 4 streams", "MiB/s", writeUntilFsync(4)),
		peerRow("stream: write until sync", "MiB/s", writeUntilSync(1)),
		peerRow("stream: write until sync, 4 streams", "MiB/s", writeUntilSync(4)),
		peerRow("stream: read, cold", "MiB/s", readStreams(1, uncached)),
		peerRow("stream: read, warm", "MiB/s", readStreams(1, cachedOnServers)),
		peerRow("stream: read, cold, 4 streams", "MiB/s", readStreams(4, uncached)),
		peerRow("small: random read 4 KiB", "/s", randomReads),
		peerRow("small: random write 4 KiB", "/s", randomWrites),
		peerRow("small: append 4 KiB + fsync", "/s", appendFsync),
		peerRow("small: create", "/s", creating(0)),
		peerRow("small: rename", "/s", renaming),
		peerRow("small: unlink", "/s", unlinking),
		peerRow("small: stat, cold", "/s", statCold),
		peerRow("small: readdir, cold", "/s", listingCold),
		peerRow("small: write a 4 KiB file", "/s", creating(4*dfs.KiB)),
		peerRow("small: read a 4 KiB file, cold", "/s", readingCold),
	}, treeRows(), masterRows())
}

// writeUntilFsync is writeStreams, and keeps its unwritten data out of the next system's turn.
func writeUntilFsync(n int) work {
	return func(ctx context.Context, e *env, dir string) (float64, error) {
		syscall.Sync()
		defer syscall.Sync()
		return writeStreams(n)(ctx, e, dir)
	}
}

// writeUntilSync is like writeStreams, and also waits for sync(2), because the fsync of some
// systems returns before the data is on disk.
func writeUntilSync(n int) work {
	return func(_ context.Context, e *env, dir string) (float64, error) {
		syscall.Sync()
		return e.streamedWrite(func() error {
			defer syscall.Sync()
			return e.eachStream(dir, n, writeLocal)
		})
	}
}

// comparePeers measures the rows on every system that is installed, and prints and saves the
// results.
func comparePeers(ctx context.Context, e *env, chosen []row, systems, jsonOut string, rounds int) (err error) {
	if os.Getenv(isolatedVariable) == "" {
		return rerunIsolated(ctx)
	}
	if err := setUpNetwork(ctx); err != nil {
		return err
	}
	names, err := regexp.Compile(systems)
	if err != nil {
		return fmt.Errorf("-systems %q: %w", systems, err)
	}
	tree, err := goRoot()
	if err != nil {
		return err
	}
	dir, err := makeRunDir(e.dir, "_peers-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if e.onLAN {
		e.lan, err = startLAN(ctx, dir)
		defer func() { err = errors.Join(err, e.lan.stop()) }()
		if err != nil {
			return fmt.Errorf("starting the LAN: %w", err)
		}
	}
	var running []*contender
	for i, c := range contenders(names, e.baseBin) {
		if e.hardDisks && !c.onHardDisks || e.onLAN && !c.onLAN || e.wide && c.peer {
			continue
		}
		if missing := slices.IndexFunc(c.programs, notInPath); missing >= 0 {
			fmt.Fprintf(os.Stderr, "%s is skipped: %s is not in PATH\n", c.name, c.programs[missing])
			continue
		}
		c.env = &env{
			bin: e.bin, tree: tree, subtree: e.subtree, dir: filepath.Join(dir, fmt.Sprint(i)),
			streamBytes: e.streamBytes, window: e.window, hardDisks: e.hardDisks, wide: e.wide, lan: e.lan,
		}
		if err := os.Mkdir(c.env.dir, 0o755); err != nil {
			return err
		}
		defer c.env.stop()
		if c.env.root, err = c.start(ctx, c.env); err != nil {
			return fmt.Errorf("starting %s: %w", c.name, err)
		}
		running = append(running, c)
	}
	return e.measurePeers(ctx, running, chosen, jsonOut, rounds)
}

// measurePeers measures the rows on running systems, and the latencies before each row.
func (e *env) measurePeers(ctx context.Context, running []*contender, chosen []row, jsonOut string, rounds int) error {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer w.Flush()
	for _, c := range running {
		fmt.Fprintf(w, "\t%s", c.name)
	}
	fmt.Fprintln(w, "\tfirst / best peer\tfirst / base\tround trip\tsync")
	var all []result
	for _, r := range chosen {
		systems := slices.DeleteFunc(slices.Clone(running), func(c *contender) bool { return r.onlyDFS && c.env.cluster == nil })
		if len(systems) == 0 {
			continue
		}
		got, err := e.lan.measure(systems[0].env.dir)
		if err != nil {
			return err
		}
		results, err := measureInTurns(ctx, systems, r, rounds, e.mostRounds)
		if err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
		for _, res := range results {
			res.Latencies = got
			all = append(all, res)
		}
		cells := append(peerCells(running, results), fmt.Sprintf("%.2f ms", got.RoundTrip), fmt.Sprintf("%.1f ms", got.Sync))
		fmt.Fprintf(w, "%s, %s\t%s\n", r.name, r.unit, strings.Join(cells, "\t"))
		fmt.Fprintf(os.Stderr, "%-32s %s\n", r.name, strings.Join(cells, " | "))
	}
	return writeJSON(jsonOut, all)
}

func notInPath(program string) bool {
	_, err := exec.LookPath(program)
	return err != nil
}

// measureInTurns returns a row's result for each system. Each round begins with another system.
func measureInTurns(ctx context.Context, all []*contender, r row, rounds, most int) (results []result, _ error) {
	values := make([][]float64, len(all))
	for _, c := range all {
		c.env.cpuPerGiB, c.env.cpuPerCall = nil, nil
	}
	spread := func(system int) float64 {
		var peers [][]float64
		for i, c := range all {
			if c.peer {
				peers = append(peers, values[i])
			}
		}
		return stats.Spread(values[system], peers...)
	}
	for round := 0; round < rounds || round < most && spread(0) > stats.SteadySpread; round++ {
		for turn := range all {
			i := (round + turn) % len(all)
			value, err := r.run(ctx, all[i].env)
			if err = errors.Join(err, ctx.Err()); err != nil {
				return nil, fmt.Errorf("%s: %w", all[i].name, all[i].env.withOutput(err))
			}
			values[i] = append(values[i], value)
		}
	}
	for i, c := range all {
		res := resultOf(r.name, r.unit, values[i])
		res.System, res.CPUPerGiB, res.CPUPerCall = c.name, stats.Median(c.env.cpuPerGiB), stats.Median(c.env.cpuPerCall)
		res.Spread = spread(i)
		results = append(results, res)
	}
	return results, nil
}

// peerCells returns each system's median, and the ratios of the first result to the best peer and
// to the base. A system may lack a result.
func peerCells(all []*contender, results []result) (cells []string) {
	best, toPeer, toBase := 0.0, "–", "–"
	for _, c := range all {
		i := slices.IndexFunc(results, func(res result) bool { return res.System == c.name })
		if i < 0 {
			cells = append(cells, "–")
			continue
		}
		res, first := results[i], results[0]
		cell := fmt.Sprintf("%.0f", res.Value)
		if res.CPUPerGiB > 0 {
			cell += fmt.Sprintf(" (%.2f CPU s/GiB)", res.CPUPerGiB)
		} else if res.CPUPerCall > 0 {
			cell += fmt.Sprintf(" (%.1f CPU µs)", res.CPUPerCall)
		}
		cells = append(cells, cell)
		if c.peer && res.Value > best {
			best, toPeer = res.Value, fmt.Sprintf("%.2f ±%.0f %%", first.Value/res.Value, 100*first.Spread)
		} else if c.name == baseSystem {
			toBase = fmt.Sprintf("%.2f ±%.0f %%", first.Value/res.Value, 100*stats.Spread(first.Values, res.Values))
		}
	}
	return append(cells, toPeer, toBase)
}
