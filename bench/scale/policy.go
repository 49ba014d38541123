package main

import (
	"context"
	"fmt"
	"time"

	"dfs/client"
)

// settledPolicy sets a policy that all files follow already, and measures the leader during a pass
// over them. A pass reads every chunk's record, with or without a code. The simulated servers
// cannot code, so the policy has none.
//
// The leader paces a pass evenly, so the row samples a long one. It measures the time after the
// pass only if that has ended by then.
func settledPolicy(ctx context.Context, e *env) error {
	s := shape{layout: layout{min(e.files/25, 1_000_000), minRacks}, masters: 1}
	c, err := e.newCluster(ctx, s)
	if err != nil {
		return err
	}
	if err := c.up(ctx); err != nil {
		return err
	}
	const sample, limit = 2 * time.Minute, 5
	// A rest outlasts the 10 s in which the leader notices new servers, which cause another pass.
	atRest := func() (cost, error) {
		return c.measure(ctx, func() error { return pause(ctx, 15*time.Second) })
	}
	idle, err := atRest()
	for err == nil && !e.small && idle.percentOfCore() > limit/2.0 { // a master checks its state after a start
		idle, err = atRest()
	}
	if err != nil {
		return err
	}
	e.figure("without a policy: leader's CPU", idle.percentOfCore(), "% of a core")
	var done float64 // files
	pass, err := c.measure(ctx, func() error {
		if err := c.client.Admin().SetPolicy(ctx, "/", client.Policy{}); err != nil {
			return err
		}
		began := time.Now()
		return c.awaitReport(ctx, func(r *client.ClusterReport) error { // unlike the status, it starts no pass
			if done = float64(r.Policies.DoneBytes / fileBytes); done < float64(s.files) && time.Since(began) < sample {
				return fmt.Errorf("the leader has counted %.0f of %d files", done, s.files)
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	name := fmt.Sprintf("a pass over %d settled files", s.files)
	e.atMost(timed, name+": leader's CPU", pass.percentOfCore(), limit, "% of a core")
	e.figure(name+": rate", done/pass.took.Seconds(), "files/s")
	e.atMost(counted, name+": records read per file", pass.records/done, 5, "records")
	if done < float64(s.files) {
		return nil
	}
	after, err := atRest()
	e.atMost(timed, "after the pass: leader's CPU", after.percentOfCore(), limit, "% of a core")
	e.atMost(counted, "after the pass: records read per file", after.records/done, 0.1, "records")
	return err
}

func (c cost) percentOfCore() float64 { return 100 * c.cpu.Seconds() / c.took.Seconds() }
