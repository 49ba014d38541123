package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"dfs/bench/internal/stats"
	"dfs/internal/async"
)

// With -closed-files, bench measures what the syncs of closed files cost on simulated hard disks.
// Each turn has a new cluster, so that it inherits no background work.

const (
	closedFiles = 1000 // in the tree, of 20 KB each
	// A repeated job outlasts the write lease, at whose end a chunk is synced at the latest. The
	// counts also include the end of the last leases.
	closedRepeatTime, closedSettleTime = time.Minute, 40 * time.Second
)

// closedJob is a script that writes each file of a tree. It finds the originals in $SOURCE.
type closedJob struct {
	name, prepare, timed string
	beside               string // transfers 256 MiB, and is repeated while the job runs
	repeated             bool
	options              string // of the mount
}

func closedJobs() []closedJob {
	const (
		copyNew = `cp -r "$SOURCE" $(mktemp -u XXXXXXXX)`
		copyOld = `cp -r "$SOURCE" tree; touch -d yesterday tree/*`
		write   = `dd if=/dev/zero of=stream bs=1M count=256 conv=notrunc seek=$((STEP * 256))`
		// Evicting the other logs would start their write-back.
		read = `find stream "$CLUSTER"/chunkserver*/ -size +9M >"$CLUSTER/large"`
		cold = `xargs -a "$CLUSTER/large" -I% dd if=% iflag=nocache count=0; dd if=stream of=/dev/null bs=1M`
	)
	jobs := []closedJob{
		{name: "cp -r", timed: copyNew, repeated: true},
		{name: "rsync", prepare: copyOld, timed: `rsync -a "$SOURCE/" tree`},
		{name: "sed -i", prepare: copyOld, timed: `sed -i s/1/2/ tree/*`},
		{name: ">", prepare: copyOld, timed: `for f in tree/*; do printf %20000s >$f; done`},
	}
	for _, j := range jobs {
		j.name, j.options = j.name+", close=async", "close=async"
		jobs = append(jobs, j)
	}
	return append(jobs,
		closedJob{name: "cp -r beside a writer", timed: copyNew, repeated: true, beside: write},
		closedJob{name: "cp -r beside a reader", timed: copyNew, repeated: true, beside: cold, prepare: write + ";" + read})
}

// closedFigures names the results of a turn. The counts are for 1,000 files, and for one disk.
var closedFigures = []string{"files/s", "stream MiB/s", "flushes", "seeks", "busy s", "commits", "masters' CPU s"}

// compareClosed prints each turn of the jobs that match, and their medians.
func compareClosed(ctx context.Context, e *env, match, base string, rounds int) (err error) {
	want, err := regexp.Compile(match)
	if err != nil {
		return err
	}
	dir, err := makeRunDir(e.dir, "_closed-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if base != "" {
		old, err := buildSide(ctx, base, dir)
		if err != nil {
			return fmt.Errorf("building %s: %w", base, err)
		}
		e.baseBin = old.dfs
	}
	bins := map[string]string{"dfs": e.bin, "base": e.baseBin}
	for _, j := range closedJobs() {
		systems := slices.DeleteFunc([]string{"base", "dfs", "ext4"}, func(s string) bool {
			return !want.MatchString(j.name) || s == "base" && e.baseBin == "" || s == "ext4" && (j.repeated || j.options != "")
		})
		turns := map[string][][]float64{}
		for round := range rounds {
			for i := range systems {
				s := systems[(round+i)%len(systems)]
				figures, err := j.turn(ctx, &env{bin: bins[s], dir: filepath.Join(dir, "turn"), hardDisks: true})
				if err != nil {
					return fmt.Errorf("%s on %s: %w", j.name, s, err)
				}
				turns[s] = append(turns[s], figures)
				fmt.Fprintf(os.Stderr, "  round %-16d %-5s %s\n", round+1, s, closedMedians(figures))
			}
		}
		for _, s := range systems {
			fmt.Printf("%-24s %-5s %s\n", j.name, s, closedMedians(turns[s]...))
		}
	}
	return nil
}

func closedMedians(turns ...[]float64) string {
	var cells []string
	for i, name := range closedFigures {
		var values []float64
		for _, figures := range turns {
			values = append(values, figures[i])
		}
		if m := stats.Median(values); m > 0 {
			cells = append(cells, fmt.Sprintf("%.1f %s", m, name))
		}
	}
	return strings.Join(cells, ", ")
}

// turn runs the job on a new cluster, or on ext4 if e has no binary. It returns closedFigures.
func (j closedJob) turn(ctx context.Context, e *env) (_ []float64, err error) {
	source := filepath.Join(e.dir, "source")
	if err := os.MkdirAll(source, 0o755); err != nil {
		return nil, err
	}
	defer func() { e.stop(); err = errors.Join(err, os.RemoveAll(e.dir)) }()
	if e.root = filepath.Join(e.dir, "mnt"); e.bin == "" {
		err = e.addHardDisk(ctx, e.root)
	} else if _, err = startDFS(recommended)(ctx, e); err == nil {
		err = errors.Join(e.unmount(), e.mountWith(ctx, j.options))
	}
	if err != nil {
		return nil, err
	}
	// repeat runs a script until done, and returns the number of runs and their seconds.
	repeat := func(text string, done func() bool) (runs, seconds float64, err error) {
		began := time.Now()
		for ; err == nil && (runs == 0 || !done()); runs++ {
			_, err = script(ctx, e.root, text, "SOURCE="+source, "CLUSTER="+e.inCluster(), fmt.Sprint("STEP=", runs))
		}
		return runs, time.Since(began).Seconds(), err
	}
	fill := fmt.Sprintf(`seq 9999999 | head -c %d | split -b 20000 - "$SOURCE/"`, closedFiles*20000)
	if _, _, err := repeat(fill+"\n"+j.prepare, func() bool { return true }); err != nil {
		return nil, err
	}
	before, err := e.settledCounts(ctx, j.prepare != "")
	if err != nil {
		return nil, err
	}
	var trees float64
	var ended atomic.Bool
	figures, began := make([]float64, 2), time.Now()
	if err := forAll(2, func(i int) (err error) {
		var runs, seconds float64
		if i == 0 {
			defer ended.Store(true)
			trees, seconds, err = repeat(j.timed, func() bool { return !j.repeated || time.Since(began) > closedRepeatTime })
			figures[0] = trees * closedFiles / seconds
		} else if j.beside != "" {
			runs, seconds, err = repeat(j.beside, ended.Load)
			figures[1] = runs * 256 / seconds
		}
		return err
	}); err != nil {
		return nil, err
	}
	total, err := e.settledCounts(ctx, true)
	for i := range total {
		figures = append(figures, (total[i]-before[i])/trees)
	}
	return figures, err
}

// settledCounts returns the counts of closedFigures so far, once all data is on the disks.
func (e *env) settledCounts(ctx context.Context, written bool) ([]float64, error) {
	var masters masterWork
	var cpu time.Duration
	var err error
	if e.cluster != nil {
		if written {
			_ = async.Sleep(ctx, closedSettleTime) // the next call reports a cancellation
		}
		masters, err = e.masterWork(ctx)
		for _, n := range e.cluster.Nodes("master") {
			cpu += cpuTime(n.PID)
		}
	}
	err = errors.Join(err, e.syncDisks(ctx))
	counts := []float64{0, 0, 0, masters.Commits, cpu.Seconds()}
	for _, d := range e.disks {
		work, workErr := d.work()
		for i, n := range work {
			counts[i] += n / float64(len(e.disks))
		}
		err = errors.Join(err, workErr)
	}
	return counts, err
}
