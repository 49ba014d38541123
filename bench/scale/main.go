// Scale measures how the costs of real dfs processes grow with the size of the cluster. Most rows
// run at two sizes a factor of 10 apart, and compare the ratio of their costs with a limit. A
// missed limit fails the run, after all rows have printed their figures (bench/README.md).
//
//	make bench ONLY=scale
//	make bench ONLY=scale FILES=100000000 ROWS='start|writer|dead|drain'
//	make bench ONLY=scale SMALL=true
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

// row is one experiment. The processes that it starts are killed when it returns, unless
// they belong to a shared cluster.
type row struct {
	name string
	run  func(context.Context, *env) error
}

// rows returns all rows in the order in which they run. The masters' rows come last, because they
// leave a cluster running for each other.
func rows() []row {
	return append([]row{
		{"chunkserver", chunkserverRow},
		{"clients", clientsRow},
	}, masterRows()...)
}

// role is the main function of a child process. Its name is the first argument.
type role func(ctx context.Context, args []string) error

// roles returns the roles by name.
func roles() map[string]role {
	return map[string]role{
		"clients": clientsRole,
	}
}

// sizes are the largest sizes of a run. Rows compare them with a tenth.
type sizes struct {
	files    int // of one chunk each
	servers  int // simulated chunkservers
	replicas int // on one real chunkserver
	clients  int
}

// env is what the rows share.
type env struct {
	sizes
	bin   string // the dfs binary
	dir   string // for all data and logs of the run
	small bool   // only counts and outcomes can fail the run

	ports   int        // how many addresses newAddr has returned
	running []*process // started by the current row
	missed  []string   // limits that were missed, and rows that failed

	clusters []*cluster         // filled by the current row
	shared   *cluster           // the one that the next row may use; see share
	earlier  map[string]float64 // figures of smaller clusters, by name
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) > 0 && roles()[args[0]] != nil {
		return roles()[args[0]](ctx, args[1:])
	}
	e := &env{earlier: map[string]float64{}}
	flags := flag.NewFlagSet("scale", flag.ExitOnError)
	flags.StringVar(&e.bin, "dfs", "bin/dfs", "the dfs binary")
	flags.IntVar(&e.files, "files", 0, "files in the largest state (default 30 million)")
	flags.IntVar(&e.servers, "servers", 0, "simulated chunkservers (default 1,000)")
	flags.IntVar(&e.replicas, "replicas", 0, "replicas on one real chunkserver (default 5 million)")
	flags.IntVar(&e.clients, "clients", 0, "clients (default 10,000)")
	flags.BoolVar(&e.small, "small", false, "use small default sizes, and enforce no limit on time, CPU or memory")
	parent := flags.String("dir", os.TempDir(), "where to create the directory for data and logs")
	pattern := flags.String("rows", "", "run only the rows whose names match this regular expression")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	preset := sizes{files: 30_000_000, servers: 1000, replicas: 5_000_000, clients: 10_000}
	if e.small {
		preset = sizes{files: 50_000, servers: 100, replicas: 50_000, clients: 200}
	}
	e.sizes = sizes{
		files: cmp.Or(e.files, preset.files), servers: cmp.Or(e.servers, preset.servers),
		replicas: cmp.Or(e.replicas, preset.replicas), clients: cmp.Or(e.clients, preset.clients),
	}
	selected, err := regexp.Compile(*pattern)
	if err != nil {
		return fmt.Errorf("-rows: %w", err)
	}
	if e.bin, err = filepath.Abs(e.bin); err != nil {
		return err
	}
	if e.dir, err = os.MkdirTemp(*parent, "dfs-scale-"); err != nil {
		return err
	}
	if err := e.runRows(ctx, selected); err != nil {
		return errors.Join(fmt.Errorf("%w\nthe logs are in %s", err, e.dir), e.removeData())
	}
	return os.RemoveAll(e.dir)
}

// runRows runs the selected rows, and returns an error if one fails or misses a limit.
func (e *env) runRows(ctx context.Context, selected *regexp.Regexp) error {
	// A row that reaches this deadline is stuck, however slow the machine is.
	deadline := 3 * time.Hour
	if e.small {
		deadline = 10 * time.Minute
	}
	began, ran := time.Now(), 0
	for _, r := range rows() {
		if !selected.MatchString(r.name) || ctx.Err() != nil {
			continue
		}
		ran++
		fmt.Printf("== %s\n", r.name)
		rowBegan := time.Now()
		rowCtx, cancel := context.WithTimeout(ctx, deadline)
		err := r.run(rowCtx, e)
		cancel()
		if err != nil || e.shared == nil {
			err = errors.Join(err, e.cleanUp())
		}
		if err != nil {
			fmt.Printf("   FAILED: %v\n", err)
			e.missed = append(e.missed, fmt.Sprintf("%s: %v", r.name, err))
		}
		fmt.Printf("   (%.0f s, %.0f s in all)\n", time.Since(rowBegan).Seconds(), time.Since(began).Seconds())
	}
	switch err := e.cleanUp(); {
	case err != nil:
		return err
	case len(e.missed) > 0:
		return fmt.Errorf("missed or failed:\n  %s", strings.Join(e.missed, "\n  "))
	case ran == 0:
		return fmt.Errorf("no row matches %q", selected)
	}
	return ctx.Err()
}

// cleanUp ends all processes and removes all clusters.
func (e *env) cleanUp() (err error) {
	for _, c := range e.clusters {
		err = errors.Join(err, c.close())
	}
	e.clusters, e.shared = nil, nil
	e.killAll()
	return err
}

// removeData removes the run's directories, and keeps the logs.
func (e *env) removeData() error {
	entries, err := os.ReadDir(e.dir)
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".log" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(e.dir, entry.Name())))
		}
	}
	return err
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// await calls check until it returns nil. If ctx ends first, it returns check's last error. It
// checks less often as time passes, so that the checks add little to a long measurement.
func await(ctx context.Context, check func() error) error {
	began := time.Now()
	for {
		err := check()
		if err == nil {
			return nil
		}
		if ended := pause(ctx, min(20*time.Millisecond+time.Since(began)/20, 2*time.Second)); ended != nil {
			return fmt.Errorf("%w (%w)", err, ended)
		}
	}
}
