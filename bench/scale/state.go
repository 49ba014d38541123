package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/master/fsm"
	"dfs/master/kv"
)

// This file has the rows that read or copy the whole state, and the row on deleted names.

func checkFiles(ctx context.Context, c *cluster) error {
	var totals *client.FsckTotals
	spent, err := c.measure(ctx, func() (err error) {
		totals, err = c.client.Admin().Fsck(ctx, "/", client.FsckOptions{}, func(client.Finding) error { return nil })
		return err
	})
	if err != nil {
		return err
	}
	c.print("fsck", spent)
	if files := int64(c.shape.files); totals.Files != files || totals.Replicas != files*replication || totals.MissingChunks+totals.UnderReplicated > 0 {
		return fmt.Errorf("fsck of %d healthy files found %+v", files, *totals)
	}
	return nil
}

func backUp(ctx context.Context, c *cluster) error {
	var size float64
	spent, err := c.measure(ctx, func() (err error) {
		size, err = c.admin(ctx, "backup", "-")
		return err
	})
	if err != nil {
		return err
	}
	c.print("backup", spent)
	c.figure("backup: size", size/1e6, "MB")
	return nil
}

// joinMaster lets a second master copy the state, and removes it again.
func joinMaster(ctx context.Context, c *cluster) error {
	if c.shape.files > maxCheckpointFiles {
		return fmt.Errorf("no master can join a filled state of more than %d files", maxCheckpointFiles)
	}
	spent, err := c.joinSecondMaster(ctx)
	if err != nil {
		return err
	}
	used, err := c.masters[1].usage()
	if err != nil {
		return err
	}
	c.print("join", spent)
	c.figure("join: CPU of the new master", used.cpu.Seconds(), "s")
	c.figure("join: memory of the new master", used.memory/1e6, "MB")
	c.figure("join: bytes written by the new master", used.written/1e6, "MB")
	// The difference between two sizes leaves out what a master writes whatever its state.
	const written, state = "join: written", "join: state"
	if c.shape == c.tenth() {
		c.earlier[written], c.earlier[state] = used.written, c.stateBytes
	} else {
		c.ratio(counted, "bytes written to install a snapshot, per byte of state", c.stateBytes-c.earlier[state], used.written-c.earlier[written], 1.5)
	}
	return c.removeSecondMaster(ctx)
}

// joinSecondMaster starts a second master, and waits until it has installed the state.
func (c *cluster) joinSecondMaster(ctx context.Context) (cost, error) {
	c.addrs, c.masters = append(c.addrs, c.newAddr()), append(c.masters, nil)
	return c.measure(ctx, func() error {
		if err := c.addMaster(1); err != nil {
			return err
		}
		ctx, cancel := c.masters[1].whileRunning(ctx)
		defer cancel()
		return await(ctx, func() error {
			applied, err := c.masters[1].metric(ctx, "dfs_master_applied_index")
			if err == nil && applied <= float64(c.fleet.version) {
				err = errors.New("the new master has not installed the state")
			}
			return err
		})
	})
}

// joinAfterDeletion lets a master join a leader that has to step over the tombstones of a large
// tree. The first transfer must succeed. A later one could find them gone, because the leader soon
// renews so small a state, which it would not do with a hundred million other files.
func joinAfterDeletion(ctx context.Context, e *env) error {
	s := shape{layout: layout{min(e.files, 1000), minRacks}, masters: 1, deleted: e.files / 6}
	watch := e.stopwatch()
	c, err := e.newCluster(ctx, s)
	if err != nil {
		return err
	}
	watch(fmt.Sprintf("fill, and delete %d files", s.deleted))
	e.figure("state on disk", c.stateBytes/1e6, "MB")
	if err := c.startMasters(ctx); err != nil {
		return err
	}
	spent, err := c.joinSecondMaster(ctx)
	if err != nil {
		return err
	}
	c.print("join", spent)
	log, err := os.ReadFile(c.masters[0].log)
	if failed := bytes.Count(log, []byte("failed to install snapshot")); failed > 0 {
		return fmt.Errorf("%d transfers of the state have failed", failed)
	}
	return err
}

func (c *cluster) removeSecondMaster(ctx context.Context) error {
	c.masters[1].kill()
	c.addrs, c.masters = c.addrs[:1], c.masters[:1]
	all, err := c.client.Admin().Masters(ctx)
	if err != nil {
		return err
	}
	for _, m := range slices.DeleteFunc(all, func(m client.MasterInfo) bool { return m.Leads }) {
		if err := c.client.Admin().RemoveMaster(ctx, m.ID, client.RemoveMasterOptions{}); err != nil {
			return err
		}
	}
	return os.RemoveAll(c.masterDir(1))
}

// rebuildState stops the cluster for good, and rebuilds its state in this process. A master would
// first need as much history as state.
func rebuildState(ctx context.Context, c *cluster) error {
	c.shared = nil
	stopAll(c.fleet.all)
	if err := c.stopMaster(ctx); err != nil {
		return err
	}
	return withState(c.masterDir(0), func(db *kv.DB) error {
		before, err := usageOf(os.Getpid())
		if err != nil {
			return err
		}
		watch := c.stopwatch()
		if err := db.Renew(ctx); err != nil {
			return err
		}
		watch("rebuild: time")
		after, err := usageOf(os.Getpid())
		c.figure("rebuild: CPU", (after.cpu - before.cpu).Seconds(), "s")
		c.figure("rebuild: bytes written per byte of state", (after.written-before.written)/c.stateBytes, "")
		return err
	})
}

// emptiedDirectory lists the last ten names of a spool directory, and ten names in a new directory.
func emptiedDirectory(ctx context.Context, c *cluster) error {
	const kept, listings = 10, 100
	var costs []cost
	for _, names := range []int{kept, max(kept, min(c.shape.files/30, 1_000_000))} {
		dir := fmt.Sprint("/spool", len(costs))
		if err := c.client.Mkdir(ctx, dir, 0o755); err != nil {
			return err
		}
		err := inParallel(names, 128, func(i int) error {
			path := fmt.Sprintf("%s/job-%08d", dir, i)
			if err := c.client.Mknod(ctx, path, 0o644, 0); err != nil || i >= names-kept {
				return err
			}
			return c.client.Remove(ctx, path)
		})
		if err != nil {
			return err
		}
		spent, err := c.measureAlone(ctx, func() error {
			return inParallel(listings, 1, func(int) error {
				entries, err := c.client.ReadDir(ctx, dir)
				if err == nil && len(entries) != kept {
					err = fmt.Errorf("%s has %d names, want %d", dir, len(entries), kept)
				}
				return err
			})
		})
		if err != nil {
			return err
		}
		c.print(fmt.Sprintf("%d listings of %d names in a directory that has held %d", listings, kept, names), spent)
		costs = append(costs, spent)
	}
	const name = "listing an emptied directory against a new one"
	c.ratio(timed, name+": master CPU", costs[0].cpu.Seconds(), costs[1].cpu.Seconds(), 3)
	// A listing from the master's cache reads no record, so each counts as at least its names.
	c.ratio(counted, name+": records read", max(costs[0].records, kept*listings), costs[1].records, 3)
	return nil
}

// backfill compares the sizes of a state with and without the server index. It then starts a master
// on the latter, and kills it while it builds the index.
func backfill(ctx context.Context, e *env) error {
	s := shape{layout: layout{min(e.files, 100_000), e.servers}, masters: 1}
	indexed, err := e.newCluster(ctx, s)
	if err != nil {
		return err
	}
	s.unindexed = true
	c, err := e.newCluster(ctx, s)
	if err != nil {
		return err
	}
	e.ratio(counted, "state size with the server index", c.stateBytes, indexed.stateBytes, 1.5)

	watch := e.stopwatch()
	if err := c.startMaster(0); err != nil {
		return err
	}
	// No server runs yet, so only the first few commands are not those of the backfill.
	if err := c.awaitApplied(ctx, func(applied float64) bool { return applied > float64(c.fleet.version)+5 }); err != nil {
		return err
	}
	c.masters[0].kill()
	share, err := c.indexedShare()
	if err != nil {
		return err
	}
	e.figure("share of the index that the killed leader had stored", 100*share, "%")
	for share < 1 {
		if err := errors.Join(c.startMasters(ctx), startAll(c.fleet.all)); err != nil {
			return err
		}
		if err := c.fleet.awaitReports(ctx); err != nil {
			return err
		}
		// The backfill has ended, or has stalled, when a second passes without a command.
		var last float64
		err := c.awaitApplied(ctx, func(applied float64) bool {
			idle := applied == last
			last = applied
			return idle || pause(ctx, time.Second) != nil
		})
		if err := errors.Join(err, c.stopMaster(ctx)); err != nil {
			return err
		}
		if share, err = c.indexedShare(); err != nil {
			return err
		}
	}
	watch(fmt.Sprintf("backfill of %d chunks", s.files))
	return withState(c.masterDir(0), func(db *kv.DB) error {
		view, err := fsm.New(db, fsm.Config{Logger: hclog.NewNullLogger()}).View()
		if err != nil {
			return err
		}
		defer view.Close()
		return view.CheckServerIndex()
	})
}

// awaitApplied waits until done accepts the first master's applied index.
func (c *cluster) awaitApplied(ctx context.Context, done func(applied float64) bool) error {
	return await(ctx, func() error {
		applied, err := c.masters[0].metric(ctx, "dfs_master_applied_index")
		if err == nil && !done(applied) {
			err = fmt.Errorf("the master is at index %.0f", applied)
		}
		return err
	})
}

// indexedShare returns the share of all replicas that the stopped master has in its index.
func (c *cluster) indexedShare() (float64, error) {
	keys := 0
	err := withState(c.masterDir(0), func(db *kv.DB) error { return iterate(db, "e/", func(_, _ []byte) { keys++ }) })
	return float64(keys) / float64(c.shape.files*replication), err
}
