package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/master"
)

// The second and third master of a local cluster.

// authorityFile has the certificate and the key of the cluster's authority, in a master's tls_dir.
const authorityFile = "ca.pem"

// joinMaster lays out a master's directory, unless it has data, for the cluster of the first one,
// and gives it the key of the cluster's authority.
func (c *localCluster) joinMaster(ctx context.Context, n *localNode) error {
	first, err := c.node("master1")
	if err != nil {
		return err
	}
	if _, err := master.ClusterIn(n.DataDir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	cluster, key, err := c.readIdentity(first)
	for errors.Is(err, fs.ErrNotExist) && first.alive() { // it has just been started
		select {
		case <-time.After(readyPoll):
		case <-ctx.Done():
			return ctx.Err()
		}
		cluster, key, err = c.readIdentity(first)
	}
	if err != nil {
		return fmt.Errorf("the cluster of %s: %w", first.Name, err)
	}
	if c.Encrypted {
		if err := os.MkdirAll(c.tlsDir(n.Name), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(c.tlsDir(n.Name), authorityFile), key, 0o600); err != nil {
			return err
		}
	}
	return master.Join(n.DataDir, cluster, 0) // last: then nothing of this is done again
}

// relocate does what 'dfs relocate' does for a stopped cluster of several masters whose ports are
// taken, as they are when it is a copy of one that runs.
func (c *localCluster) relocate(ctx context.Context) error {
	masters := c.nodesOf(roleMaster)
	if len(masters) < 2 || c.anyAlive(roleMaster) || c.anyAlive(roleChunkserver) || slices.ContainsFunc(masters, func(n *localNode) bool { return n.Address == "" }) {
		return nil
	}
	var addrs []string
	moved := false
	for _, n := range masters {
		address, err := nextFreePort(ctx, n.Address, c.reservedAddrs(n))
		if err != nil {
			return err
		}
		if address != n.Address {
			c.logf("%s: %s is taken, using %s", n.Name, n.Address, address)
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

// readIdentity returns the cluster that the first master has made, and the key of its authority, if
// there is to be one.
func (c *localCluster) readIdentity(first *localNode) (cluster dfs.ClusterID, key []byte, err error) {
	if cluster, err = master.ClusterIn(first.DataDir); err == nil && c.Encrypted {
		key, err = os.ReadFile(filepath.Join(c.tlsDir(first.Name), authorityFile))
	}
	return cluster, key, err
}

// masterWithoutVote names a master that has not copied yet what the others have, "" for none.
func (c *localCluster) masterWithoutVote(ctx context.Context, fsys remote) (string, error) {
	all, err := fsys.ListMasters(ctx)
	if err != nil {
		return "", err
	}
	for _, n := range c.nodesOf(roleMaster) {
		if !slices.ContainsFunc(all, func(m client.MasterInfo) bool { return m.Addr == n.Address && m.Votes }) {
			return n.Name + " to copy the names", nil
		}
	}
	return "", nil
}
