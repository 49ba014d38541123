package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// repairedReplicas is how many replicas die in the largest cluster of a full run.
const repairedReplicas = 300_000

// evacuation is the replicas that must be copied because some servers die or are drained.
type evacuation struct {
	fleet   *fleet
	servers []*server
	total   int
	left    []uint64 // chunks that were not yet seen with all their replicas
	before  int64    // the fleet's copies at the start
}

func (f *fleet) evacuate(servers []*server) *evacuation {
	v := &evacuation{fleet: f, servers: servers, before: f.copies.Load()}
	for _, s := range servers {
		v.left = append(v.left, f.list(s.number)...)
	}
	v.total = len(v.left)
	return v
}

func (v *evacuation) copied() int { return int(v.fleet.copies.Load() - v.before) }

// check returns an error until other servers have all replicas. It does not ask the master.
func (v *evacuation) check() error {
	for len(v.left) > 0 && v.fleet.replicated(v.left[0], v.servers) {
		v.left = v.left[1:]
	}
	if len(v.left) > 0 {
		return fmt.Errorf("chunk %s lacks a replica after %d of %d copies", dfs.ChunkID(v.left[0]), v.copied(), v.total)
	}
	return nil
}

// kill stops servers for good, and has the leader declare them dead soon.
func (c *cluster) kill(ctx context.Context, servers []*server) (*evacuation, error) {
	deadAfter := "10s"
	if c.small {
		deadAfter = "3s"
	}
	if err := c.set(ctx, "dead_after", deadAfter); err != nil {
		return nil, err
	}
	v := c.fleet.evacuate(servers)
	stopAll(servers)
	return v, nil
}

// awaitRepair waits until the servers and the leader agree that nothing lacks a replica. It then
// undoes the setting of kill.
func (c *cluster) awaitRepair(ctx context.Context, v *evacuation) error {
	if err := await(ctx, v.check); err != nil {
		return err
	}
	if err := c.awaitHealth(ctx); err != nil {
		return err
	}
	return c.set(ctx, "dead_after", "1m")
}

// rackMates returns the running servers in a server's rack.
func (f *fleet) rackMates(of *server) []*server {
	return slices.DeleteFunc(f.running(), func(s *server) bool { return f.rack(s.number) != f.rack(of.number) })
}

// deadServer kills enough servers of one rack to lose 1% as many replicas as there are files, up to
// repairedReplicas, and watches the repair.
func deadServer(ctx context.Context, c *cluster) error {
	rack, each := c.fleet.rackMates(c.fleet.all[0]), max(1, c.shape.files*replication/c.shape.servers)
	servers := (min(c.shape.files/100, repairedReplicas) + each - 1) / each
	v, err := c.kill(ctx, rack[:min(max(servers, 1), len(rack))])
	if err != nil {
		return err
	}
	watch := c.stopwatch()
	var samples, inUse, copying float64
	spent, err := c.measure(ctx, func() error {
		err := await(ctx, func() error {
			if v.copied() == 0 {
				return v.check()
			}
			return nil
		})
		watch("first copy after the death, including dead_after")
		// The last copies cannot fill the slots.
		for err == nil && v.copied() < v.total-copySlots && v.check() != nil {
			var running float64
			if running, err = c.masters[0].metric(ctx, "dfs_master_repairs_running"); err == nil {
				samples, inUse, copying = samples+1, inUse+running, copying+float64(c.fleet.copying.Load())
				err = pause(ctx, min(max(time.Duration(v.total)*10*time.Microsecond, 20*time.Millisecond), time.Second))
			}
		}
		if err != nil {
			return err
		}
		return await(ctx, v.check)
	})
	if err != nil {
		return err
	}
	c.print(fmt.Sprintf("repair of %d replicas of %d servers", v.total, len(v.servers)), spent)
	c.atLeast(timed, "copy slots in use", 100*inUse/samples/copySlots, 90, "%")
	c.figure("copy slots whose server is copying", 100*copying/samples/copySlots, "%")
	watch = c.stopwatch()
	if err := c.awaitRepair(ctx, v); err != nil {
		return err
	}
	watch("then, until the leader reports full replication")
	return nil
}

// drainServer drains one server, and waits until the leader finds it empty.
func drainServer(ctx context.Context, c *cluster) error {
	s := c.fleet.running()[0]
	id, v := dfs.ServerID(serverID(s.number)), c.fleet.evacuate([]*server{s})
	spent, err := c.measure(ctx, func() error {
		if _, err := c.client.Admin().DrainChunkserver(ctx, id, client.DrainOptions{}); err != nil {
			return err
		}
		if err := await(ctx, v.check); err != nil {
			return err
		}
		return c.awaitReport(ctx, func(r *client.ClusterReport) error {
			for _, listed := range r.Servers {
				if listed.Server == id && listed.Draining && listed.ChunksLeft == 0 {
					return nil
				}
			}
			return fmt.Errorf("server %s is not drained", id)
		})
	})
	if err != nil {
		return err
	}
	c.print(fmt.Sprintf("drain of %d replicas", v.total), spent)
	return c.awaitHealth(ctx)
}
