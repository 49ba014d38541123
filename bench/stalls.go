//go:build !base

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"

	"dfs/testcluster"
)

// stalls prints how long programs are held up by blows to the servers whose role matches, so many
// of each kind.
func stalls(ctx context.Context, e *env, match string, trials int) error {
	want, err := regexp.Compile(match)
	if err != nil {
		return fmt.Errorf("-rows %q: %w", match, err)
	}
	chunkservers, masters := want.MatchString("chunkserver"), want.MatchString("master")
	if !chunkservers && !masters {
		return fmt.Errorf("-rows %q: stalls are measured for chunkserver and master", match)
	}
	return e.during(ctx, func() error {
		if chunkservers {
			rows, err := testcluster.MeasureStalls(ctx, e.cluster, testcluster.StallOptions{Trials: trials})
			if err := errors.Join(err, testcluster.PrintStalls(os.Stdout, rows)); err != nil || !masters {
				return err
			}
		}
		if err := errors.Join(e.cluster.AddMasters(ctx), e.ensureMount(ctx)); err != nil {
			return err
		}
		rows, err := testcluster.MeasureFailovers(ctx, e.cluster, e.mount, trials)
		return errors.Join(err, testcluster.PrintFailovers(os.Stdout, rows))
	})
}
