package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mount"
	"dfs/fusefs"
)

// This file waits until started nodes serve.

// exitedError returns the error for a node whose process exited unexpectedly.
func (n *Node) exitedError() error {
	return fmt.Errorf("%s exited unexpectedly; the last lines of %s are:\n%s", n.Name, n.LogFile, tailOf(n.LogFile, 10))
}

// WaitReady waits until a master answers and every chunkserver is registered and live, and then
// creates the user's home directory. After a timeout its error names the missing nodes.
func (c *Cluster) WaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	begin := c.env.Now()
	loggedAt := begin
	tick := time.NewTicker(cli.ReadyPoll)
	defer tick.Stop()
	var fsys *client.Client
	defer func() {
		if fsys != nil {
			fsys.Close() // nothing is open
		}
	}()
	waiting := "the master"
	for {
		for i := range c.Nodes {
			if n := &c.Nodes[i]; (n.Role == roleMaster || n.Role == roleChunkserver) && !n.Alive() {
				return n.exitedError()
			}
		}
		if fsys == nil {
			dialed, err := c.env.Dial(ctx, cli.Target{Masters: c.Masters, Source: c.path(ClusterFileName)})
			if err == nil {
				fsys = dialed
			}
		}
		if fsys != nil {
			missing, err := c.missing(ctx, fsys)
			if err == nil && missing == "" {
				return c.env.MakeHome(ctx, fsys)
			}
			if err == nil {
				waiting = missing
			}
		}
		select {
		case <-ctx.Done():
			if cli.Interrupted(ctx) {
				return ctx.Err()
			}
			return fmt.Errorf("the cluster is not ready after %s: still waiting for %s; the logs are in %s:\n%s",
				readyTimeout, waiting, c.path(logsName), tailOf(c.Nodes[0].LogFile, 10))
		case <-tick.C:
		}
		if now := c.env.Now(); now.Sub(loggedAt) >= time.Second {
			loggedAt = now
			c.Logf("waiting for %s (%.0f s)", waiting, now.Sub(begin).Seconds())
		}
	}
}

// waitMounted waits until every mount is ready, and fails if a mount's process exits.
func (c *Cluster) waitMounted(ctx context.Context) error {
	return c.waitFor(ctx, RoleMount, "nothing is mounted", func(n *Node) bool { return n.mounted(c.Masters) })
}

// waitFor waits until every node of a role is ready. notYet describes an unready node in the
// timeout error.
func (c *Cluster) waitFor(ctx context.Context, role, notYet string, ready func(*Node) bool) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	tick := time.NewTicker(cli.ReadyPoll)
	defer tick.Stop()
	for _, n := range c.nodesOf(role) {
		for !ready(n) {
			if !n.Alive() {
				return n.exitedError()
			}
			select {
			case <-ctx.Done():
				return fmt.Errorf("%s: %s on %s yet: %w; its log is %s", n.Name, notYet, cmp.Or(n.Address, n.DataDir), context.Cause(ctx), n.LogFile)
			case <-tick.C:
			}
		}
	}
	return nil
}

// mounted reports whether the cluster is mounted on the node's directory. A dead mount does not
// count, because stat fails on it.
func (n *Node) mounted(masters []string) bool {
	source, _, ok := fusefs.MountedOn(n.DataDir)
	if !ok || source != mount.MountSource(masters, "") {
		return false
	}
	_, err := os.Stat(n.DataDir)
	return err == nil
}

// missing describes what the cluster still waits for: unregistered chunkservers, the end of safe
// mode, or a master that does not vote yet. It returns "" when the cluster is ready.
func (c *Cluster) missing(ctx context.Context, fsys *client.Client) (string, error) {
	r, err := fsys.Admin().ClusterReport(ctx)
	if err != nil {
		return "", err
	}
	var names []string
	for _, n := range c.Nodes {
		if n.Role != roleChunkserver {
			continue
		}
		if !slices.ContainsFunc(r.Servers, func(s client.ServerReport) bool { return s.Addr == n.Address && usable(s) }) {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 && r.SafeMode {
		return "the master to leave safe mode", nil
	}
	if len(names) == 0 && len(c.nodesOf(roleMaster)) > 1 {
		return c.masterWithoutVote(ctx, fsys)
	}
	return strings.Join(names, ", "), nil
}

// usable reports whether new chunks can be placed on the server: it is live and has reported its
// disks.
func usable(s client.ServerReport) bool { return s.State == "live" && s.Capacity > 0 }

// waitServing waits until the named nodes are ready. The other nodes may be stopped.
func (c *Cluster) waitServing(ctx context.Context, names []string) error {
	some := *c
	some.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return !slices.Contains(names, n.Name) })
	if err := some.WaitReady(ctx); err != nil {
		return err
	}
	return errors.Join(some.waitListening(ctx), some.waitMounted(ctx))
}
