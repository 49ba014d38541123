package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/cmd/dfs/internal/mount"
	"dfs/fusefs"
	"dfs/internal/join"
	"dfs/internal/wording"
	"dfs/master"
)

// This file starts and stops the nodes of a local cluster.

// Up starts the stopped nodes. It returns when the cluster serves, every chunkserver has registered
// and every mount is ready.
func (c *Cluster) Up(ctx context.Context) error {
	start := func(nodes []*Node) error {
		for _, n := range nodes {
			if n.Alive() {
				continue
			}
			if err := c.Start(ctx, n); err != nil {
				return err
			}
		}
		return nil
	}
	release, err := daemon.LockPorts(ctx, c.Logf)
	if err != nil {
		return err
	}
	defer release()
	if err := c.relocate(ctx); err != nil {
		return err
	}
	if err := start(c.nodesOf(roleMaster)); err != nil {
		return err
	}
	// A restored master admits nobody until the chunkservers that it knows have reported.
	admitted, newcomers := c.chunkserversByAdmission()
	if err := start(admitted); err != nil {
		return err
	}
	if err := c.admit(ctx, newcomers); err != nil {
		return err
	}
	if err := start(newcomers); err != nil {
		return err
	}
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	if err := start(c.nodesOf(roleGateway)); err != nil {
		return err
	}
	if err := c.waitListening(ctx); err != nil {
		return err
	}
	release()
	var untried []string
	for _, n := range c.nodesOf(RoleMount) {
		if n.Pid == 0 {
			untried = append(untried, n.Name)
		}
	}
	if err = start(c.nodesOf(RoleMount)); err == nil {
		err = c.waitMounted(ctx)
	}
	if err != nil {
		return errors.Join(err, c.forgetStopped(untried))
	}
	return nil
}

// forgetStopped removes those of the named nodes that do not run. A mount that has never worked
// would otherwise fail every later Up.
func (c *Cluster) forgetStopped(names []string) error {
	c.Nodes = slices.DeleteFunc(c.Nodes, func(n Node) bool { return slices.Contains(names, n.Name) && !n.Alive() })
	return c.save()
}

// Start launches the process of a node on its address, or on the next free one if that is taken.
func (c *Cluster) Start(ctx context.Context, n *Node) error {
	if n.Role == RoleMount {
		if _, err := mount.MakeMountPoint(n.DataDir); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
		if err := c.launch(n); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
		return c.save()
	}
	reserved := c.reservedAddrs(n)
	wanted := cmp.Or(n.Address, c.defaultAddress(n.Role))
	address, err := daemon.NextFreePort(ctx, wanted, reserved)
	if err != nil {
		return err
	}
	if address != n.Address && n.Address != "" && n.Role == roleMaster && c.anyAlive(roleChunkserver) {
		return fmt.Errorf("%s: another program is using %s, where the running chunkservers expect the master; first run: dfs local down --dir %s",
			n.Name, wanted, wording.Quote(c.Dir))
	}
	if address != wanted && !reserved[wanted] {
		c.Logf("%s: %s is in use, using %s", n.Name, wanted, address)
	}
	n.Address = address
	if n.Role == roleMaster {
		c.Masters = nil
		for _, m := range c.nodesOf(roleMaster) {
			if m.Address != "" {
				c.Masters = append(c.Masters, m.Address)
			}
		}
		if n.Name != "master1" {
			if err := c.joinMaster(ctx, n); err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
		}
		var chunkDirs []string
		for _, other := range c.nodesOf(roleChunkserver) {
			chunkDirs = append(chunkDirs, other.DataDir)
		}
		if err := daemon.CheckNoOrphanedData(n.DataDir, c.path(backupsName), chunkDirs); err != nil {
			return err
		}
	}
	if n.Role == roleGateway {
		err = errors.Join(c.pickS3Address(ctx, n), c.admitGateway(ctx, n))
	}
	if err == nil {
		err = c.launch(n)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	return c.save()
}

// reservedAddrs returns the addresses that n must leave to other nodes.
func (c *Cluster) reservedAddrs(n *Node) map[string]bool {
	// The first master of an encrypted cluster listens on this port for its Raft peers.
	raft := "127.0.0.1:" + master.RaftPort
	reserved := map[string]bool{raft: c.Encrypted && n.Address != raft}
	for _, other := range c.Nodes {
		if other.Name != n.Name {
			reserved[other.Address], reserved[other.S3Address] = true, true
		}
	}
	return reserved
}

// defaultAddress returns the address at which the search for a free port starts.
func (c *Cluster) defaultAddress(role string) string {
	switch {
	case role == roleMaster:
		return config.DefaultMaster().Listen
	case role == roleChunkserver:
		return config.DefaultChunkserver().Listen
	case c.Encrypted:
		return "127.0.0.1:" + config.GatewayHTTPSPort
	}
	return "127.0.0.1:" + config.GatewayPort
}

func (c *Cluster) anyAlive(role string) bool {
	return slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Role == role && n.Alive() })
}

// arguments returns the command line of a node.
func (c *Cluster) arguments(n *Node) []string {
	switch n.Role {
	case roleMaster:
		args := []string{"master", "--dir", n.DataDir, "--listen", n.Address, "--log-format", "json"}
		if len(c.Masters) > 1 {
			args = append(args, "--masters", strings.Join(c.Masters, ","))
		}
		if _, ok := c.env.Lookup("DFS_MASTER_BACKUP_DIR"); !ok {
			args = append(args, "--backup-dir", c.path(backupsName))
		}
		return c.asServer(n, args)
	case roleGateway:
		return []string{
			"gateway", "--config", os.DevNull, "--listen", n.Address, "--masters", strings.Join(c.Masters, ","),
			"--s3-listen", n.S3Address, "--tls-dir", n.DataDir, "--log-format", "json",
		}
	case RoleMount:
		return []string{"mount", strings.Join(c.Masters, ","), n.DataDir}
	}
	args := []string{"chunkserver", "--dirs", n.DataDir, "--listen", n.Address, "--masters", strings.Join(c.Masters, ","), "--log-format", "json"}
	if n.Class != "" {
		args = append(args, "--class", n.Class)
	}
	return c.asServer(n, args)
}

// asServer adds the options that masters and chunkservers share.
func (c *Cluster) asServer(n *Node, args []string) []string {
	if c.Deployment != "" {
		args = append(args, "--deployment", string(c.Deployment))
	}
	if !c.Encrypted {
		return args
	}
	return append(args, "--tls-dir", c.tlsDir(n.Name))
}

// processors divides the machine's CPUs among the chunkservers, unless GOMAXPROCS is set. If each
// ran a thread per CPU, the threads would spend most of their time waking one another.
func (c *Cluster) processors(n *Node) []string {
	if n.Role != roleChunkserver || os.Getenv("GOMAXPROCS") != "" {
		return nil
	}
	return []string{fmt.Sprintf("GOMAXPROCS=%d", max(1, runtime.GOMAXPROCS(0)/len(c.nodesOf(roleChunkserver))))}
}

// launch runs this binary as a new process in its own session, with its output in the node's log.
func (c *Cluster) launch(n *Node) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := os.Chmod(c.path(logsName), 0o700); err != nil { // Logs name files.
		c.Logf("warning: other users may be able to read the log of %s: %v", n.Name, err)
	}
	log, err := os.OpenFile(n.LogFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(self, c.arguments(n)...) //nolint:noctx // the process outlives this command
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = append(append(os.Environ(), c.processors(n)...), c.Extra...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if n.Role == roleMaster && !c.Encrypted {
		if open, err := join.MarkUnencrypted(c.env.LoginDir(), n.Address); err != nil {
			c.env.Debugf("cannot record that %s is unencrypted: %v", n.Address, err)
		} else {
			defer open.Close()
			cmd.ExtraFiles = []*os.File{open} // the marker is valid while the process holds it open
		}
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	id, err := Identify(cmd.Process.Pid)
	if err != nil {
		return errors.Join(err, cmd.Process.Kill())
	}
	n.processID, n.Version = id, c.env.Version
	ended := make(chan struct{})
	go func() {
		cmd.Wait() // the process's log tells how it ended
		close(ended)
	}()
	c.children[id.Pid] = ended
	return nil
}

// stopNode stops a node gracefully, and prints a message if it had to kill it.
func (c *Cluster) stopNode(ctx context.Context, n *Node) error {
	forced, err := n.stop(ctx, stopTimeout)
	if forced {
		c.Logf("%s did not stop within %s and was killed", n.Name, stopTimeout)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	c.Reap(n)
	return n.unmountDead()
}

// unmountDead removes the dead mount that a killed mount process leaves behind.
func (n *Node) unmountDead() error {
	if n.Role != RoleMount {
		return nil
	}
	if _, err := os.Stat(n.DataDir); !fusefs.IsDead(err) {
		return nil
	}
	return fusefs.Unmount(n.DataDir, true)
}

// Reap waits for a process that this command started itself.
func (c *Cluster) Reap(n *Node) {
	if ended, ok := c.children[n.Pid]; ok {
		<-ended
		delete(c.children, n.Pid)
	}
}

// Down stops every node. Gateways and mounts stop first, while they can still flush, then the
// chunkservers, then the masters. Nodes of one role stop concurrently.
func (c *Cluster) Down(ctx context.Context) error {
	for _, role := range []string{roleGateway, RoleMount, roleChunkserver, roleMaster} {
		results := make(chan error)
		nodes := c.nodesOf(role)
		for _, n := range nodes {
			go func() {
				forced, err := n.stop(ctx, stopTimeout)
				if forced && err == nil {
					err = fmt.Errorf("did not stop within %s and was killed", stopTimeout)
				}
				err = errors.Join(err, n.unmountDead())
				if n.Role == RoleMount && n.mounted(c.Masters) { // another process has taken it over
					err = errors.Join(err, fusefs.Flush(n.DataDir), fusefs.Unmount(n.DataDir, true))
				}
				if err != nil {
					err = fmt.Errorf("%s: %w", n.Name, err)
				}
				results <- err
			}()
		}
		var errs []error
		for range nodes {
			errs = append(errs, <-results)
		}
		if err := errors.Join(errs...); err != nil {
			return err
		}
	}
	for i := range c.Nodes {
		c.Reap(&c.Nodes[i])
	}
	return nil
}
