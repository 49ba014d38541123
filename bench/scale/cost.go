package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// cost is what a cluster's first master spends on some work.
type cost struct {
	took    time.Duration
	cpu     time.Duration
	records float64 // read from the state
}

// measure runs work and returns its cost, including everything else that the master does meanwhile.
func (c *cluster) measure(ctx context.Context, work func() error) (cost, error) {
	m := c.masters[0]
	const records = "dfs_master_state_records_read_total"
	// Serving the metrics reads records too. The first call finds out how many.
	first, firstErr := m.metric(ctx, records)
	second, secondErr := m.metric(ctx, records)
	before, err := m.usage()
	if err := errors.Join(firstErr, secondErr, err); err != nil {
		return cost{}, err
	}
	began := time.Now()
	if err := work(); err != nil {
		return cost{}, err
	}
	took := time.Since(began)
	after, err := m.usage()
	last, lastErr := m.metric(ctx, records)
	return cost{took: took, cpu: after.cpu - before.cpu, records: last - second - (second - first)}, errors.Join(err, lastErr)
}

// trials is how often measureAlone runs its work.
const trials = 5

// measureAlone returns the cost of work without the CPU time that an idle master uses. It runs work
// several times, and takes the median of each figure, because background work distorts one run.
func (c *cluster) measureAlone(ctx context.Context, work func() error) (cost, error) {
	idle, err := c.idleCores(ctx)
	if err != nil {
		return cost{}, err
	}
	var took, cpu []time.Duration
	var records []float64
	for range trials {
		one, err := c.measure(ctx, work)
		if err != nil {
			return cost{}, err
		}
		took, records = append(took, one.took), append(records, one.records)
		cpu = append(cpu, one.cpu-time.Duration(idle*float64(one.took)))
	}
	return cost{took: median(took), cpu: median(cpu), records: median(records)}, nil
}

func median[T cmp.Ordered](values []T) T { return slices.Sorted(slices.Values(values))[len(values)/2] }

// idleCores returns how many cores the master uses without work, mostly for heartbeats. In a full
// run it first waits for busy background work to end, such as the check of the state after a start.
func (c *cluster) idleCores(ctx context.Context) (float64, error) {
	sample := 2 * time.Second
	if c.small {
		sample = firstInterval
	}
	quiet := 0.1 + 0.0004*float64(c.shape.servers) // cores; heartbeats take less
	for {
		idle, err := c.measure(ctx, func() error { return pause(ctx, sample) })
		if cores := idle.cpu.Seconds() / idle.took.Seconds(); err != nil || c.small || cores < quiet {
			return cores, err
		}
	}
}

// print prints a cost.
func (c *cluster) print(name string, spent cost) {
	c.figure(name+": time", spent.took.Seconds(), "s")
	c.figure(name+": master CPU", spent.cpu.Seconds(), "s")
	c.figure(name+": records read", spent.records, "")
}

// comparison is a limit on the ratio of a figure in two clusters.
type comparison struct {
	name         string
	small, large shape
	limit        float64
}

// compare keeps the figure of the smaller cluster, and checks the ratio in the larger.
func (c *cluster) compare(k kind, of comparison, figure string, value float64) {
	name := of.name + ": " + figure
	if c.shape == of.small {
		c.earlier[name] = value
	} else if small, ok := c.earlier[name]; ok && c.shape == of.large {
		c.ratio(k, name, small, value, of.limit)
	}
}

// compareCost compares the records read and the CPU time.
func (c *cluster) compareCost(of comparison, spent cost) {
	c.compare(counted, of, "records read", spent.records)
	c.compare(timed, of, "master CPU", spent.cpu.Seconds())
}

// inParallel calls fn with 0 to n-1 from several goroutines. Each stops at its first error.
func inParallel(n, goroutines int, fn func(i int) error) error {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, goroutines)
	for g := range errs {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && errs[g] == nil; i = int(next.Add(1)) - 1 {
				errs[g] = fn(i)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}
