package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"dfs/bench/internal/stats"
)

// These rows run a program on a new mount, and count the masters' work for each file.

// masterWork counts calls to the masters and Raft commits, in total or per file.
type masterWork struct {
	Calls   float64 `json:"calls"`
	Commits float64 `json:"commits"`
}

// treeJob is a script that creates or reads the directory "tree".
type treeJob struct {
	name           string
	prepare, timed string
	options        string // of the mount
	needs          string // a pattern that matches the program, if it may be missing
}

func perFileRows() []row {
	var rows []row
	for _, j := range []treeJob{
		{name: "cp -r of Go's src/crypto", timed: copyCrypto},
		{name: "cp -r of Go's src/crypto, close=async", timed: copyCrypto, options: "close=async"},
		{name: "tar x of Go's src/crypto", prepare: packCrypto, timed: unpackCrypto},
		{name: "tar x of Go's src/crypto, close=async", prepare: packCrypto, timed: unpackCrypto, options: "close=async"},
		{name: "cat of Go's src/crypto, new mount", prepare: copyCrypto, timed: catTree},
		{name: "initdb", timed: initDB, needs: initDBProgram},
	} {
		rows = append(rows, row{name: "per file: " + j.name, unit: "s", lower: true, run: j.onNewMount, base: onDisk(j.onDisk)})
	}
	return rows
}

func (j treeJob) installed() error {
	if found, _ := filepath.Glob(j.needs); j.needs != "" && len(found) == 0 {
		return fmt.Errorf("%w: %s is not installed", errSkipped, j.needs)
	}
	return nil
}

func (j treeJob) onDisk(ctx context.Context, e *env, dir string) (float64, error) {
	if err := j.installed(); err != nil {
		return 0, err
	}
	return after(j.prepare, j.timed)(ctx, e, dir)
}

// onNewMount returns the seconds that the job takes. It unmounts before it reads the counts, so
// that they include the work that the mount has deferred.
func (j treeJob) onNewMount(ctx context.Context, e *env) (seconds float64, err error) {
	if err := errors.Join(j.installed(), e.unmount()); err != nil {
		return 0, err
	}
	stat, err := e.c.StatFS(ctx)
	if err != nil {
		return 0, err
	}
	e.inodes = stat.Inodes
	path := e.fresh("job")
	if err := e.c.Mkdir(ctx, path, 0o755); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, e.unmount(), e.clear(ctx, path)) }()
	if err := e.mountWith(ctx, j.options); err != nil {
		return 0, err
	}
	dir := filepath.Join(e.mount, path)
	if _, err := after("", j.prepare)(ctx, e, dir); err != nil {
		return 0, err
	}
	remount := func() error {
		if err := e.unmount(); err != nil {
			return err
		}
		return e.mountWith(ctx, j.options)
	}
	if err := remount(); err != nil {
		return 0, err
	}

	before, err := e.masterWork(ctx)
	if err != nil {
		return 0, err
	}
	cpu := e.cpuSeconds()
	if seconds, err = after("", j.timed)(ctx, e, dir); err != nil {
		return 0, err
	}
	cpu = e.cpuSeconds() - cpu
	if err := remount(); err != nil {
		return 0, err
	}
	total, err := e.masterWork(ctx)
	if err != nil {
		return 0, err
	}
	files, err := countFiles(filepath.Join(dir, "tree"))
	if err != nil {
		return 0, err
	}
	e.perFile = &masterWork{Calls: (total.Calls - before.Calls) / files, Commits: (total.Commits - before.Commits) / files}
	e.cpuPerCall = append(e.cpuPerCall, cpu/files*1e6)
	return seconds, nil
}

func countFiles(dir string) (n float64, err error) {
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			n++
		}
		return err
	})
	return n, err
}

// masterWork returns the masters' work since their start, from their metrics.
func (e *env) masterWork(ctx context.Context) (masterWork, error) {
	var total masterWork
	for _, n := range e.cluster.Nodes("master") {
		metrics, err := fetch(ctx, n.LogFile, "http_listen", "/metrics")
		if err != nil {
			return total, err
		}
		one, err := parseMasterWork(metrics)
		if err != nil {
			return total, fmt.Errorf("metrics of %s: %w", n.Name, err)
		}
		total = masterWork{Calls: total.Calls + one.Calls, Commits: max(total.Commits, one.Commits)}
	}
	return total, nil
}

// parseMasterWork reads one master's metrics. The calls are those of clients and of chunkservers.
func parseMasterWork(metrics string) (w masterWork, _ error) {
	for line := range strings.Lines(metrics) {
		var sum *float64
		switch {
		case strings.HasPrefix(line, "dfs_rpc_duration_seconds_count{"):
			sum = &w.Calls
		case strings.HasPrefix(line, "dfs_master_applied_index "):
			sum = &w.Commits
		default:
			continue
		}
		fields := strings.Fields(line)
		value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
		if err != nil {
			return w, err
		}
		*sum += value
	}
	if w.Commits == 0 {
		return w, errors.New("dfs_master_applied_index is missing")
	}
	return w, nil
}

// String returns the counts per file, or a dash for a row without counts.
func (w *masterWork) String() string {
	if w == nil {
		return "–"
	}
	return fmt.Sprintf("%.2f calls, %.2f commits", w.Calls, w.Commits)
}

// medianWork returns the median of each count, or nil if no run has counts.
func medianWork(runs []*masterWork) *masterWork {
	var calls, commits []float64
	for _, w := range runs {
		if w != nil {
			calls, commits = append(calls, w.Calls), append(commits, w.Commits)
		}
	}
	if calls == nil {
		return nil
	}
	return &masterWork{Calls: stats.Median(calls), Commits: stats.Median(commits)}
}
