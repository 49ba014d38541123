package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/master/datadir"
)

// copySlots is the cluster's repair_copies. It differs from the default, which would grow with the
// servers.
const copySlots = 40

// shape describes a filled cluster.
type shape struct {
	layout
	masters   int
	deleted   int  // empty files of a tree that has been deleted, and whose tombstones remain
	unindexed bool // the state lacks the server index, as that of an earlier release does
}

// cluster is real masters on a filled state, and simulated chunkservers.
type cluster struct {
	*env
	shape      shape
	dir        string
	stateBytes float64    // on disk, after the fill
	addrs      []string   // of the masters
	masters    []*process // by number, like addrs
	fleet      *fleet
	client     *client.Client // nil until connect
}

// newCluster fills the state of a cluster's first master. Nothing runs afterwards.
func (e *env) newCluster(ctx context.Context, s shape) (*cluster, error) {
	if err := s.validate(); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(e.dir, fmt.Sprintf("%d-files-%d-servers-", s.files, s.servers))
	if err != nil {
		return nil, err
	}
	c := &cluster{env: e, shape: s, dir: dir}
	e.clusters = append(e.clusters, c)
	for range s.masters {
		c.addrs, c.masters = append(c.addrs, e.newAddr()), append(c.masters, nil)
	}
	if err := c.startMaster(0); err != nil {
		return nil, err
	}
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	if err := c.stopMaster(ctx); err != nil {
		return nil, err
	}
	version, err := fill(ctx, c.masterDir(0), s)
	if err != nil {
		return nil, fmt.Errorf("fill the state: %w", err)
	}
	c.fleet = newFleet(s.layout, version, slices.Clone(c.addrs))
	c.stateBytes, err = stateBytes(c.masterDir(0))
	return c, err
}

// close stops the simulated servers and the masters, and removes the cluster's data.
func (c *cluster) close() error {
	c.disconnect()
	if c.fleet != nil {
		stopAll(c.fleet.all)
	}
	for _, m := range c.masters {
		if m != nil {
			m.kill()
		}
	}
	return os.RemoveAll(c.dir)
}

func (c *cluster) masterDir(n int) string { return filepath.Join(c.dir, fmt.Sprint("master", n)) }

func (c *cluster) startMaster(n int) (err error) {
	// The caches have a fixed size that the smaller states fill too, so that heaps are comparable.
	cache := min(max(c.files, dfs.MiB), 96*dfs.MiB)
	args := []string{
		"master", "--dir", c.masterDir(n), "--listen", c.addrs[n],
		"--cache-size", fmt.Sprint(cache), "--repair-copies", fmt.Sprint(copySlots),
	}
	if n > 0 {
		args = append(args, "--masters", c.addrs[0])
	}
	c.masters[n], err = c.startServer(fmt.Sprint(filepath.Base(c.dir), "-master", n), args...)
	return err
}

// addMaster starts a new master, which joins the first.
func (c *cluster) addMaster(n int) error {
	id, err := datadir.ClusterIn(c.masterDir(0))
	if err != nil {
		return err
	}
	if err := datadir.Join(c.masterDir(n), id, 0); err != nil {
		return err
	}
	return c.startMaster(n)
}

// stopMaster shuts the only master down cleanly.
func (c *cluster) stopMaster(ctx context.Context) error {
	c.disconnect()
	return c.masters[0].stop(ctx)
}

// connect waits for a leader, and replaces the cluster's client.
func (c *cluster) connect(ctx context.Context) error {
	c.disconnect()
	ctx, cancel := c.masters[0].whileRunning(ctx)
	defer cancel()
	return await(ctx, func() (err error) {
		c.client, err = client.Dial(context.WithoutCancel(ctx), c.clientConfig(c.addrs...))
		return err
	})
}

func (c *cluster) disconnect() {
	if c.client != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = c.client.Shutdown(ctx) // the master may be gone
		c.client = nil
	}
}

// up starts the masters and the simulated servers, and waits until the cluster is healthy.
func (c *cluster) up(ctx context.Context) error {
	if err := c.startMasters(ctx); err != nil {
		return err
	}
	if err := startAll(c.fleet.all); err != nil {
		return err
	}
	return c.awaitHealth(ctx)
}

// startMasters starts the masters, and waits until all of them vote.
func (c *cluster) startMasters(ctx context.Context) error {
	if err := c.startMaster(0); err != nil {
		return err
	}
	if err := c.connect(ctx); err != nil {
		return err
	}
	for n := 1; n < len(c.masters); n++ {
		if err := c.addMaster(n); err != nil {
			return err
		}
	}
	return c.awaitVoters(ctx)
}

func (c *cluster) awaitVoters(ctx context.Context) error {
	return await(ctx, func() error {
		all, err := c.client.Admin().Masters(ctx)
		all = slices.DeleteFunc(all, func(m client.MasterInfo) bool { return !m.Votes || m.Differs })
		if err == nil && len(all) < len(c.masters) {
			err = fmt.Errorf("%d of %d masters vote and agree", len(all), len(c.masters))
		}
		return err
	})
}

// killLeader kills the leader, starts it again, and returns when a master leads.
func (c *cluster) killLeader(ctx context.Context) error {
	leader := 0
	err := await(ctx, func() error {
		leader = slices.IndexFunc(c.masters, func(m *process) bool {
			leads, _ := m.metric(ctx, "dfs_master_leader") // 0 if it does not answer
			return leads == 1
		})
		if leader < 0 {
			return errors.New("no master leads")
		}
		return nil
	})
	if err != nil {
		return err
	}
	c.disconnect()
	c.masters[leader].kill()
	c.fleet.forgetReports()
	if err := c.startMaster(leader); err != nil {
		return err
	}
	return c.connect(ctx)
}

// awaitReport waits until check accepts the leader's report on the cluster.
func (c *cluster) awaitReport(ctx context.Context, check func(*client.ClusterReport) error) error {
	return await(ctx, func() error {
		report, err := c.client.Admin().ClusterReport(ctx)
		if err != nil {
			return err
		}
		return check(report)
	})
}

// awaitHealth waits until all running servers have reported, and nothing needs repair.
func (c *cluster) awaitHealth(ctx context.Context) error {
	if err := c.fleet.awaitReports(ctx); err != nil {
		return err
	}
	return c.awaitReport(ctx, func(r *client.ClusterReport) error {
		if r.SafeMode || !r.RepairsScanned || r.UnderReplicated+r.Missing+r.Waiting+r.Corrupt+r.RepairsRunning > 0 {
			return fmt.Errorf("safe mode %v, scanned %v; chunks: %d under-replicated, %d missing, %d waiting, %d corrupt, %d being copied",
				r.SafeMode, r.RepairsScanned, r.UnderReplicated, r.Missing, r.Waiting, r.Corrupt, r.RepairsRunning)
		}
		return nil
	})
}

// set changes a cluster setting.
func (c *cluster) set(ctx context.Context, name, value string) error {
	return c.client.Admin().SetSettings(ctx, map[string]string{name: value})
}

// admin runs a command of `dfs admin`, and returns how many bytes it has printed.
func (c *cluster) admin(ctx context.Context, args ...string) (printed float64, err error) {
	cmd := c.command(append([]string{"--masters", strings.Join(c.addrs, ","), "admin"}, args...)...)
	var out byteCounter
	cmd.Stdout = &out
	p, err := c.start("admin", cmd)
	if err != nil {
		return 0, err
	}
	if err := p.wait(ctx); err != nil {
		return 0, err
	}
	return float64(out), nil
}

type byteCounter int64

func (b *byteCounter) Write(p []byte) (int, error) {
	*b += byteCounter(len(p))
	return len(p), nil
}
