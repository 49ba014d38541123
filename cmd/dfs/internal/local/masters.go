package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/platform"
	"dfs/master"
)

// This file adds the second and third master of a local cluster.

// joinMaster initializes a master's directory for the first master's cluster, and copies the CA's
// key to it. It does nothing if the directory already has data.
func (c *Cluster) joinMaster(ctx context.Context, n *Node) error {
	first, err := c.node("master1")
	if err != nil {
		return err
	}
	if _, err := master.ClusterIn(n.DataDir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	cluster, key, err := c.readIdentity(first)
	for errors.Is(err, fs.ErrNotExist) && first.Alive() { // the first master is still starting
		if async.Sleep(ctx, cli.ReadyPoll) != nil {
			return ctx.Err()
		}
		cluster, key, err = c.readIdentity(first)
	}
	if err != nil {
		return fmt.Errorf("reading the cluster identity of %s: %w", first.Name, err)
	}
	if c.Encrypted {
		if err := os.MkdirAll(c.tlsDir(n.Name), 0o700); err != nil {
			return err
		}
		if err := platform.ReplaceFile(filepath.Join(c.tlsDir(n.Name), config.AuthorityFile), key, 0o600); err != nil {
			return err
		}
	}
	return master.Join(n.DataDir, cluster, 0) // last, because it marks these steps as done
}

// relocate does the work of 'dfs relocate' for a stopped multi-master cluster whose ports are
// taken. That happens when it is a copy of a running cluster.
func (c *Cluster) relocate(ctx context.Context) error {
	masters := c.nodesOf(roleMaster)
	if len(masters) < 2 || c.anyAlive(roleMaster) || c.anyAlive(roleChunkserver) ||
		slices.ContainsFunc(masters, func(n *Node) bool { return n.Address == "" }) {
		return nil
	}
	var addrs []string
	moved := false
	for _, n := range masters {
		address, err := daemon.NextFreePort(ctx, n.Address, c.reservedAddrs(n))
		if err != nil {
			return err
		}
		if address != n.Address {
			c.Logf("%s: %s is in use, using %s", n.Name, n.Address, address)
			n.Address, moved = address, true
		}
		addrs = append(addrs, address)
	}
	if !moved {
		return nil
	}
	c.Masters, c.Deployment = addrs, dfs.DeploymentAt(addrs)
	return c.save()
}

// readIdentity returns the id of the cluster that the first master has created and, if the cluster
// is encrypted, the CA's key.
func (c *Cluster) readIdentity(first *Node) (cluster dfs.ClusterID, key []byte, err error) {
	if cluster, err = master.ClusterIn(first.DataDir); err == nil && c.Encrypted {
		key, err = os.ReadFile(filepath.Join(c.tlsDir(first.Name), config.AuthorityFile))
	}
	return cluster, key, err
}

// masterWithoutVote describes a master that is still catching up and cannot vote yet. It returns ""
// if all masters vote.
func (c *Cluster) masterWithoutVote(ctx context.Context, fsys *client.Client) (string, error) {
	all, err := fsys.Admin().Masters(ctx)
	if err != nil {
		return "", err
	}
	for _, n := range c.nodesOf(roleMaster) {
		if !slices.ContainsFunc(all, func(m client.MasterInfo) bool { return m.Addr == n.Address && m.Votes }) {
			return n.Name + " to catch up with the leader", nil
		}
	}
	return "", nil
}
