//go:build !base

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"time"

	"dfs/testcluster"
)

// stalls freezes and kills the servers whose role matches, trials times for each kind of fault, and
// prints how long programs stall. It saves the results for the masters in jsonOut.
func stalls(ctx context.Context, e *env, match, jsonOut string, trials int) error {
	want, err := regexp.Compile(match)
	if err != nil {
		return fmt.Errorf("-rows %q: %w", match, err)
	}
	chunkservers, masters := want.MatchString("chunkserver"), want.MatchString("master")
	if !chunkservers && !masters {
		return fmt.Errorf("-rows %q: stalls are measured for chunkserver and master", match)
	}
	if chunkservers {
		e := *e
		e.setup = setup{}
		if err := e.withCluster(ctx, func() error {
			rows, err := testcluster.MeasureStalls(ctx, e.cluster, testcluster.StallOptions{Trials: trials})
			return errors.Join(err, testcluster.PrintStalls(os.Stdout, rows))
		}); err != nil || !masters {
			return err
		}
	}
	e.setup = recommended
	return e.withCluster(ctx, func() error { return failovers(ctx, e, jsonOut, trials) })
}

// failovers measures the recommended cluster: three masters, with TLS.
func failovers(ctx context.Context, e *env, jsonOut string, trials int) error {
	if err := e.ensureMount(ctx); err != nil {
		return err
	}
	rows, err := testcluster.MeasureFailovers(ctx, e.cluster, e.mount, trials)
	if err := errors.Join(err, testcluster.PrintFailovers(os.Stdout, rows)); err != nil {
		return err
	}
	leading, frozen, err := testcluster.MeasureShell(ctx, e.cluster, trials+1)
	if err != nil {
		return err
	}
	median := func(list []time.Duration) time.Duration {
		return testcluster.Quantile(list, 0.5).Round(time.Millisecond)
	}
	fmt.Printf("\ndfs ls, median: %v while the first master is the leader, %v while it is down (%v for the first call)\n",
		median(leading), median(frozen[1:]), median(frozen[:1]))
	var results []result
	for _, r := range rows {
		results = append(results,
			resultOf(fmt.Sprintf("leader %s: next change", r.Blow), "s", inSeconds(r.Changes)),
			resultOf(fmt.Sprintf("leader %s: overwrite and fsync", r.Blow), "s", inSeconds(r.Synced)))
	}
	return writeJSON(jsonOut, results)
}

func inSeconds(list []time.Duration) (seconds []float64) {
	for _, d := range list {
		seconds = append(seconds, d.Seconds())
	}
	return seconds
}
