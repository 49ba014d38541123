package testcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfserr"
	"dfs/master"
	"dfs/master/fsm"
)

// masterNode is one master, whether it runs or not.
type masterNode struct {
	running *master.Master // nil while down
	addr    string         // "" before its first start
	joins   bool           // it joined the cluster instead of founding it
	empty   bool           // its directory must still be initialized for joining
}

// masterHost returns master i's host on the in-memory network.
func masterHost(i int) string { return fmt.Sprintf("127.0.0.%d", 1+i) }

// masterDir returns master i's data directory.
func (c *Cluster) masterDir(i int) string {
	if i == 0 {
		return filepath.Join(c.cfg.Dir, "master")
	}
	return filepath.Join(c.cfg.Dir, fmt.Sprint("master-", i))
}

// emptyMaster wipes the disk of master i, which must be down. On its next start it joins as a new
// master.
func (c *Cluster) emptyMaster(i int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.masters[i].empty = true
	return os.RemoveAll(c.masterDir(i))
}

// runningMaster returns master i, nil while it is down.
func (c *Cluster) runningMaster(i int) *master.Master {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.masters[i].running
}

// Masters implements Nodes.
func (c *Cluster) Masters() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mastersLocked()
}

func (c *Cluster) mastersLocked() (addrs []string) {
	for _, m := range c.masters {
		if m.addr != "" {
			addrs = append(addrs, m.addr)
		}
	}
	return addrs
}

// startMasters founds the cluster, and has the other masters join it.
func (c *Cluster) startMasters(ctx context.Context) error {
	for i := range c.masters {
		if err := c.startMaster(ctx, i); err != nil || c.cfg.firstMasterOnly {
			return err
		}
	}
	for len(c.masters) > 1 && c.voters() < len(c.masters) {
		if async.Sleep(ctx, 100*time.Millisecond) != nil {
			return dfserr.Errorf(ctx.Err(), "%d of %d masters are voters", c.voters(), len(c.masters))
		}
	}
	return nil
}

func (c *Cluster) voters() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.masters {
		if m.running != nil && m.running.Votes() {
			n++
		}
	}
	return n
}

// leader returns the index of the leader, or -1 if there is none.
func (c *Cluster) leader() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, m := range c.masters {
		if m.running != nil && m.running.Leads() {
			return i
		}
	}
	return -1
}

// StartMaster implements Nodes: the master comes up on its data and, after a kill, on its old
// address.
func (c *Cluster) StartMaster(ctx context.Context) error { return c.startMaster(ctx, 0) }

func (c *Cluster) startMaster(ctx context.Context, i int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	node := &c.masters[i]
	if node.running != nil {
		return nil
	}
	cfg := master.Config{
		Dir:     c.masterDir(i),
		Listen:  node.addr,
		Network: c.network(masterHost(i)),
		Logger:  c.cfg.Logger.Named("master"),
		Faults:  c.cfg.Faults,
	}
	if cfg.Listen == "" {
		cfg.Listen = c.listenAddr(masterHost(i), 7400)
	}
	if i > 0 {
		cfg.Logger = c.cfg.Logger.Named(fmt.Sprintf("master-%d", i))
	}
	if node.empty {
		if err := master.Join(cfg.Dir, c.cluster, 0); err != nil {
			return err
		}
		if err := c.copyKeySeed(i); err != nil {
			return err
		}
		node.joins, node.empty = true, false
	}
	if node.joins {
		cfg.Masters = slices.DeleteFunc(c.mastersLocked(), func(addr string) bool { return addr == node.addr })
	}
	if c.cfg.Certificates {
		cfg.KeyDir = c.keyDir()
	}
	if c.cfg.Master != nil {
		c.cfg.Master(&cfg)
	}
	m, err := master.New(cfg)
	if err != nil {
		return err
	}
	if err := m.Start(fsm.WithObserver(ctx, c.cfg.observer)); err != nil {
		m.Close()
		return err
	}
	node.running, node.addr, c.cluster = m, m.Addr(), m.ClusterID()
	return nil
}

// copyKeySeed gives master i the key seed of the others, as the administrator of a cluster without
// certificates does. The caller holds c.mu.
func (c *Cluster) copyKeySeed(i int) error {
	for other, m := range c.masters {
		if other != i && m.addr != "" && !m.empty && !c.cfg.Certificates {
			return master.CopyKeySeed(c.masterDir(other), c.masterDir(i))
		}
	}
	return nil
}

// KillMaster implements Nodes.
func (c *Cluster) KillMaster(context.Context) error {
	c.killMaster(0)
	return nil
}

// KillLeader is like KillMaster, but kills the current leader.
func (c *Cluster) KillLeader(context.Context) error {
	i := c.leader()
	if i < 0 {
		return dfserr.Errorf(dfserr.ErrNotLeader, "no master is the leader")
	}
	c.killMaster(i)
	return nil
}

func (c *Cluster) killMaster(i int) {
	c.mu.Lock()
	m := c.masters[i].running
	c.masters[i].running = nil
	c.mu.Unlock()
	if m == nil {
		return
	}
	if c.Net != nil {
		c.Net.Kill(masterHost(i))
	}
	m.Kill()
}
