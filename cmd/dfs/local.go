package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/quote"
	"dfs/internal/vfs"
	"dfs/master"
)

// A local cluster is a set of processes on this machine, with all their files in one directory D:
//
//	D/cluster.json              the nodes and their processes; replaced atomically
//	D/lock                      held while a command changes the cluster
//	D/master1, D/chunkserverN   data
//	D/gateway1                  the gateway's login and HTTPS certificate
//	D/backups                   hourly backups of the master
//	D/tls/NAME                  certificates, if the cluster is encrypted
//	D/logs/NAME.log             the output of each process
//
// A mount of the cluster (--mount) is a node like the others, with a directory in place of an
// address.

// Roles of nodes.
const (
	roleMaster      = "master"
	roleChunkserver = "chunkserver"
	roleGateway     = "gateway"
	roleMount       = "mount"
)

// Names of files in a cluster's directory.
const (
	clusterFileName = "cluster.json"
	backupsName     = "backups"
	lockName        = "lock"
	logsName        = "logs" // made first, so it marks the directory as a cluster's
)

// Time limits of local clusters.
const (
	readyTimeout = 60 * time.Second // until a started cluster serves
	stopTimeout  = 10 * time.Second // between SIGTERM and SIGKILL
)

// localNode is one process of a local cluster. A stopped node keeps its last process.
type localNode struct {
	Role    string `json:"role"`
	Name    string `json:"name"`
	Address string `json:"address"` // "" for a mount
	processID
	DataDir string `json:"data_dir"` // for a mount, the mount point
	LogFile string `json:"log_file"`
}

// localCluster is the content of cluster.json.
type localCluster struct {
	Masters   []string    `json:"masters"`
	Nodes     []localNode `json:"nodes"`
	Encrypted bool        `json:"encrypted,omitempty"` // if set, access also needs a certificate
	// Deployment changes when several masters have to move to other ports.
	Deployment dfs.Deployment `json:"deployment,omitempty"`

	dir string
	env *environ
	// children maps the pid of each process that this command started to a channel that is closed
	// when the process exits.
	children map[int]<-chan struct{}
	// extra is added to the environment of started processes.
	extra []string
	// logf prints a progress message.
	logf func(format string, args ...any)
}

// openLocalCluster reads the cluster of a directory and takes its lock until release is called.
// With create, a missing or empty directory becomes a cluster's.
func openLocalCluster(ctx context.Context, env *environ, dir string, create bool) (c *localCluster, release func(), err error) {
	dir, err = filepath.Abs(dir)
	if err != nil {
		return nil, nil, err
	}
	c = &localCluster{dir: dir, env: env, children: map[int]<-chan struct{}{}}
	c.logf = func(format string, args ...any) { printWrapped(env.err, format+"\n", args...) }
	if create {
		ours, err := emptyOrMarked(dir, logsName)
		if err != nil {
			return nil, nil, err
		}
		if !ours {
			return nil, nil, fmt.Errorf("%s holds something else than a local cluster; choose another directory with --dir", dir)
		}
		if err := os.MkdirAll(c.path(logsName), 0o755); err != nil {
			return nil, nil, err
		}
	} else if _, err := os.Stat(c.path(clusterFileName)); err != nil {
		return nil, nil, fmt.Errorf("no local cluster in %s: %w; dfs local up --dir %s makes one", dir, cause(err), quote.Shell(dir))
	}
	if release, err = c.lock(ctx); err != nil {
		return nil, nil, fmt.Errorf("locking %s: %w", dir, err)
	}
	b, err := os.ReadFile(c.path(clusterFileName))
	switch {
	case errors.Is(err, fs.ErrNotExist) && create:
	case err != nil:
		release()
		return nil, nil, err
	default:
		if err := json.Unmarshal(b, c); err != nil {
			release()
			return nil, nil, fmt.Errorf("%s is damaged: %w", c.path(clusterFileName), err)
		}
		c.fixMovedPaths()
	}
	return c, release, nil
}

// fixMovedPaths corrects the recorded paths after the directory was moved or copied. A copy forgets
// the processes and mounts, which belong to the original.
func (c *localCluster) fixMovedPaths() {
	copied := false
	for i := range c.Nodes {
		n := &c.Nodes[i]
		if n.Role == roleMount || n.DataDir == c.path(n.Name) {
			continue
		}
		if _, err := os.Stat(n.DataDir); err == nil {
			n.processID, copied = processID{}, true
		}
		n.DataDir, n.LogFile = c.path(n.Name), c.logFile(n.Name)
	}
	if copied {
		c.Nodes = slices.DeleteFunc(c.Nodes, func(n localNode) bool { return n.Role == roleMount })
	}
}

func (c *localCluster) logFile(name string) string {
	return filepath.Join(c.dir, logsName, name+".log")
}

// lock waits until no other command works on the cluster.
func (c *localCluster) lock(ctx context.Context) (release func(), err error) {
	disk, err := vfs.OS(c.dir)
	if err != nil {
		return nil, err
	}
	defer disk.Close()
	var l vfs.Unlocker
	locked := func(err error) bool { return errors.Is(err, vfs.ErrLocked) }
	err = retryWhileBusy(ctx, locked, func() (err error) {
		l, err = disk.Lock(lockName)
		return err
	}, func() { c.logf("waiting for another dfs local that works on %s", c.dir) })
	return func() { l.Close() }, err // closing releases the lock
}

func (c *localCluster) path(name string) string { return filepath.Join(c.dir, name) }

func (c *localCluster) save() error {
	b, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	return writeFileAtomic(c.path(clusterFileName), append(b, '\n'))
}

func (c *localCluster) node(name string) (*localNode, error) {
	var names []string
	for i := range c.Nodes {
		if c.Nodes[i].Name == name {
			return &c.Nodes[i], nil
		}
		names = append(names, c.Nodes[i].Name)
	}
	return nil, fmt.Errorf("no node %q; there are %s", name, strings.Join(names, ", "))
}

// plan adds nodes until the cluster has the given numbers of masters and chunkservers, a gateway if
// requested, and a mount on mountDir unless that is "".
func (c *localCluster) plan(masters, chunkservers int, gateway bool, mountDir string) {
	add := func(role, name, dir string) {
		if _, err := c.node(name); err == nil {
			return
		}
		c.Nodes = append(c.Nodes, localNode{Role: role, Name: name, DataDir: dir, LogFile: c.logFile(name)})
	}
	for i := range masters {
		name := fmt.Sprintf("master%d", i+1)
		add(roleMaster, name, c.path(name))
	}
	for i := range chunkservers {
		name := fmt.Sprintf("chunkserver%d", i+1)
		add(roleChunkserver, name, c.path(name))
	}
	if gateway {
		add(roleGateway, "gateway1", c.path("gateway1"))
	}
	mounts := c.nodesOf(roleMount)
	if mountDir != "" && !slices.ContainsFunc(mounts, func(n *localNode) bool { return n.DataDir == mountDir }) {
		add(roleMount, fmt.Sprintf("mount%d", len(mounts)+1), mountDir)
	}
}

func (c *localCluster) nodesOf(role string) []*localNode {
	var nodes []*localNode
	for i := range c.Nodes {
		if c.Nodes[i].Role == role {
			nodes = append(nodes, &c.Nodes[i])
		}
	}
	return nodes
}

// up starts the stopped nodes. It returns when the cluster serves, every chunkserver has registered
// and every mount is ready.
func (c *localCluster) up(ctx context.Context) error {
	start := func(role string) error {
		for _, n := range c.nodesOf(role) {
			if n.alive() {
				continue
			}
			if err := c.start(ctx, n); err != nil {
				return err
			}
		}
		return nil
	}
	release, err := lockPorts(ctx, c.logf)
	if err != nil {
		return err
	}
	defer release()
	if err := c.relocate(ctx); err != nil {
		return err
	}
	if err := start(roleMaster); err != nil {
		return err
	}
	if err := c.admit(ctx); err != nil {
		return err
	}
	if err := start(roleChunkserver); err != nil {
		return err
	}
	if err := c.waitReady(ctx); err != nil {
		return err
	}
	if err := start(roleGateway); err != nil {
		return err
	}
	if err := c.waitListening(ctx); err != nil {
		return err
	}
	release()
	if err := start(roleMount); err != nil {
		return err
	}
	return c.waitMounted(ctx)
}

// exitedError returns the error for a node whose process exited unexpectedly.
func (n *localNode) exitedError() error {
	return fmt.Errorf("%s ended by itself; the end of %s:\n%s", n.Name, n.LogFile, tailOf(n.LogFile, 10))
}

// start launches the process of a node on its address, or on the next free one if that is taken.
func (c *localCluster) start(ctx context.Context, n *localNode) error {
	if n.Role == roleMount {
		if _, err := makeMountPoint(n.DataDir); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
		if err := c.launch(n); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
		return c.save()
	}
	reserved := c.reservedAddrs(n)
	wanted := cmp.Or(n.Address, c.defaultAddress(n.Role))
	address, err := nextFreePort(ctx, wanted, reserved)
	if err != nil {
		return err
	}
	if address != n.Address && n.Address != "" && n.Role == roleMaster && c.anyAlive(roleChunkserver) {
		return fmt.Errorf("%s: %s is taken by another program, and chunkservers that run expect the master there; dfs local down --dir %s first",
			n.Name, wanted, quote.Shell(c.dir))
	}
	if address != wanted && !reserved[wanted] {
		c.logf("%s: %s is taken, using %s", n.Name, wanted, address)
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
		if err := checkNoOrphanedData(n.DataDir, c.path(backupsName), chunkDirs); err != nil {
			return err
		}
	}
	if n.Role == roleGateway {
		err = c.admitGateway(ctx, n)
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
func (c *localCluster) reservedAddrs(n *localNode) map[string]bool {
	// The first master of an encrypted cluster listens on this port for its Raft peers.
	raft := "127.0.0.1:" + master.RaftPort
	reserved := map[string]bool{raft: c.Encrypted && n.Address != raft}
	for _, other := range c.Nodes {
		if other.Name != n.Name {
			reserved[other.Address] = true
		}
	}
	return reserved
}

// defaultAddress returns the address at which the search for a free port starts.
func (c *localCluster) defaultAddress(role string) string {
	switch {
	case role == roleMaster:
		return defaultMaster().Listen
	case role == roleChunkserver:
		return defaultChunkserver().Listen
	case c.Encrypted:
		return "127.0.0.1:" + gatewayHTTPSPort
	}
	return "127.0.0.1:" + gatewayPort
}

func (c *localCluster) anyAlive(role string) bool {
	return slices.ContainsFunc(c.Nodes, func(n localNode) bool { return n.Role == role && n.alive() })
}

// arguments returns the command line of a node.
func (c *localCluster) arguments(n *localNode) []string {
	switch n.Role {
	case roleMaster:
		args := []string{"master", "--dir", n.DataDir, "--listen", n.Address, "--log-format", "json"}
		if len(c.Masters) > 1 {
			args = append(args, "--masters", strings.Join(c.Masters, ","))
		}
		if _, ok := c.env.lookup("DFS_MASTER_BACKUP_DIR"); !ok {
			args = append(args, "--backup-dir", c.path(backupsName))
		}
		return c.asServer(n, args)
	case roleGateway:
		return []string{
			"gateway", "--config", os.DevNull, "--listen", n.Address, "--masters", strings.Join(c.Masters, ","),
			"--tls-dir", n.DataDir, "--log-format", "json",
		}
	case roleMount:
		return []string{"mount", strings.Join(c.Masters, ","), n.DataDir}
	}
	return c.asServer(n, []string{"chunkserver", "--dirs", n.DataDir, "--listen", n.Address, "--masters", strings.Join(c.Masters, ","), "--log-format", "json"})
}

// asServer adds the options that masters and chunkservers share.
func (c *localCluster) asServer(n *localNode, args []string) []string {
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
func (c *localCluster) processors(n *localNode) []string {
	if n.Role != roleChunkserver || os.Getenv("GOMAXPROCS") != "" {
		return nil
	}
	return []string{fmt.Sprintf("GOMAXPROCS=%d", max(1, runtime.GOMAXPROCS(0)/len(c.nodesOf(roleChunkserver))))}
}

// warnOfTooFewServers warns if there are fewer chunkservers than a write needs.
func (c *localCluster) warnOfTooFewServers() {
	s := defaultMaster()
	if err := newLayeredConfig("master", s).loadEnv(c.env.lookup); err != nil {
		return // the master has reported the error
	}
	if n := len(c.nodesOf(roleChunkserver)); n < s.MinReplicas {
		c.logf("warning: files over %s cannot be written: that takes %d chunkservers (min_replicas), not %d", humanSize(dfs.InlineMax), s.MinReplicas, n)
	}
}

// launch runs this binary as a new process in its own session, with its output in the node's log.
func (c *localCluster) launch(n *localNode) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	log, err := os.OpenFile(n.LogFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(self, c.arguments(n)...) //nolint:noctx // the process outlives this command
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = append(append(os.Environ(), c.processors(n)...), c.extra...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if n.Role == roleMaster && !c.Encrypted {
		if open, err := join.MarkUnencrypted(c.env.loginDir(), n.Address); err != nil {
			c.env.debugf("noting that %s does not encrypt: %v", n.Address, err)
		} else {
			defer open.Close()
			cmd.ExtraFiles = []*os.File{open} // the marker is valid while the process holds it open
		}
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	id, err := identify(cmd.Process.Pid)
	if err != nil {
		return errors.Join(err, cmd.Process.Kill())
	}
	n.processID = id
	ended := make(chan struct{})
	go func() {
		cmd.Wait() // the process's log tells how it ended
		close(ended)
	}()
	c.children[id.Pid] = ended
	return nil
}

// waitReady waits until a master answers and every chunkserver is registered and live, and then
// creates the user's home directory. After a timeout its error names the missing nodes.
func (c *localCluster) waitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	begin := c.env.now()
	specified := begin
	tick := time.NewTicker(readyPoll)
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
			if n := &c.Nodes[i]; (n.Role == roleMaster || n.Role == roleChunkserver) && !n.alive() {
				return n.exitedError()
			}
		}
		if fsys == nil {
			dialed, err := c.env.dial(ctx, target{masters: c.Masters, source: c.path(clusterFileName)})
			if err == nil {
				fsys = dialed
			}
		}
		if fsys != nil {
			missing, err := c.missing(ctx, fsys)
			if err == nil && missing == "" {
				return c.env.makeHome(ctx, fsys)
			}
			if err == nil {
				waiting = missing
			}
		}
		select {
		case <-ctx.Done():
			if interrupted(ctx) {
				return ctx.Err()
			}
			return fmt.Errorf("the cluster does not serve after %s: still waiting for %s; the logs are in %s:\n%s",
				readyTimeout, waiting, c.path(logsName), tailOf(c.Nodes[0].LogFile, 10))
		case <-tick.C:
		}
		if now := c.env.now(); now.Sub(specified) >= time.Second {
			specified = now
			c.logf("waiting for %s (%.0f s)", waiting, now.Sub(begin).Seconds())
		}
	}
}

// waitMounted waits until every mount is ready, and fails if a mount's process exits.
func (c *localCluster) waitMounted(ctx context.Context) error {
	return c.waitFor(ctx, roleMount, "nothing is mounted", func(n *localNode) bool { return n.mounted(c.Masters) })
}

// waitFor waits until every node of a role is ready. notYet describes an unready node in the
// timeout error.
func (c *localCluster) waitFor(ctx context.Context, role, notYet string, ready func(*localNode) bool) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	tick := time.NewTicker(readyPoll)
	defer tick.Stop()
	for _, n := range c.nodesOf(role) {
		for !ready(n) {
			if !n.alive() {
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
func (n *localNode) mounted(masters []string) bool {
	source, _, ok := fusefs.MountedOn(n.DataDir)
	if !ok || source != mountSource(masters, "") {
		return false
	}
	_, err := os.Stat(n.DataDir)
	return err == nil
}

// missing describes what the cluster still waits for: unregistered chunkservers, the end of safe
// mode, or a master that does not vote yet. It returns "" when the cluster is ready.
func (c *localCluster) missing(ctx context.Context, fsys *client.Client) (string, error) {
	r, err := fsys.ClusterReport(ctx)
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

// stopNode stops a node gracefully, and prints a message if it had to kill it.
func (c *localCluster) stopNode(ctx context.Context, n *localNode) error {
	forced, err := n.stop(ctx, stopTimeout)
	if forced {
		c.logf("%s did not stop within %s and was killed", n.Name, stopTimeout)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	c.reap(n)
	return n.unmountDead()
}

// unmountDead removes the dead mount that a killed mount process leaves behind.
func (n *localNode) unmountDead() error {
	if n.Role != roleMount {
		return nil
	}
	if _, err := os.Stat(n.DataDir); !fusefs.IsDead(err) {
		return nil
	}
	return fusefs.Unmount(n.DataDir, true)
}

// reap waits for a process that this command started itself.
func (c *localCluster) reap(n *localNode) {
	if ended, ok := c.children[n.Pid]; ok {
		<-ended
		delete(c.children, n.Pid)
	}
}

// down stops every node. Gateways and mounts stop first, while they can still flush, then the
// chunkservers, then the masters. Nodes of one role stop concurrently.
func (c *localCluster) down(ctx context.Context) error {
	for _, role := range []string{roleGateway, roleMount, roleChunkserver, roleMaster} {
		results := make(chan error)
		nodes := c.nodesOf(role)
		for _, n := range nodes {
			go func() {
				forced, err := n.stop(ctx, stopTimeout)
				if forced && err == nil {
					err = fmt.Errorf("did not stop within %s and was killed", stopTimeout)
				}
				err = errors.Join(err, n.unmountDead())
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
		c.reap(&c.Nodes[i])
	}
	return nil
}

// printStatus prints a row per node.
func (c *localCluster) printStatus(w io.Writer, asJSON bool) {
	state := func(n localNode) string {
		if n.alive() {
			return "running"
		}
		return "stopped"
	}
	fields := map[string]any{"masters": c.Masters, "dir": c.dir}
	gateway := c.describeGateway(fields)
	if asJSON {
		type row struct {
			localNode
			State string `json:"state"`
		}
		rows := []row{}
		for _, n := range c.Nodes {
			rows = append(rows, row{n, state(n)})
		}
		fields["nodes"] = rows
		encodeJSON(w, fields, "")
		return
	}
	t := table{}
	t.add("NODE", "STATE", "ADDRESS", "PID", "DATA", "LOG")
	for _, n := range c.Nodes {
		pid := "-"
		if n.alive() {
			pid = fmt.Sprint(n.Pid)
		}
		t.add(n.Name, state(n), cmp.Or(n.Address, "-"), pid, n.DataDir, n.LogFile)
	}
	t.print(w)
	fmt.Fprint(w, gateway)
}

func localCommand(env *environ) *cobra.Command {
	local := &cobra.Command{Use: "local", Short: "Run a cluster of real processes on this machine"}
	onlySubcommands(env, local)
	var dir string
	var asJSON bool
	local.PersistentFlags().StringVar(&dir, "dir", "dfs-local", "the cluster's directory")
	local.PersistentFlags().BoolVar(&asJSON, "json", false, "print JSON")

	// within opens and locks the cluster, and runs do on it.
	within := func(create bool, do func(ctx context.Context, c *localCluster, args []string) error) func(*cobra.Command, []string) error {
		return func(cmd *cobra.Command, args []string) error {
			c, release, err := openLocalCluster(cmd.Context(), env, dir, create)
			if err != nil {
				return err
			}
			defer release()
			return do(cmd.Context(), c, args)
		}
	}
	eachNode := func(do func(ctx context.Context, c *localCluster, n *localNode) error) func(context.Context, *localCluster, []string) error {
		return func(ctx context.Context, c *localCluster, args []string) error {
			for _, name := range args {
				n, err := c.node(name)
				if err != nil {
					return err
				}
				if err := do(ctx, c, n); err != nil {
					return err
				}
			}
			return nil
		}
	}

	var masters, chunkservers int
	var mountDir string
	var encrypted, noGateway bool
	up := &cobra.Command{
		Use: "up", Short: "Start the cluster, or what of it does not run, and return when it serves", Args: cobra.NoArgs,
		RunE: within(true, func(ctx context.Context, c *localCluster, _ []string) error {
			if chunkservers < 1 || chunkservers > 100 {
				return &usageError{text: fmt.Sprintf("--chunkservers %d: want 1 to 100", chunkservers)}
			}
			if masters != 1 && masters != 3 {
				return &usageError{text: fmt.Sprintf("--masters %d: want 1, or 3 of which any one may fail", masters)}
			}
			if mountDir != "" {
				var err error
				if mountDir, err = filepath.Abs(mountDir); err != nil {
					return err
				}
			}
			if encrypted && !c.Encrypted && len(c.Nodes) > 0 {
				return &usageError{text: c.dir + " has a cluster without certificates: --encrypted is for a new one"}
			}
			c.Encrypted = c.Encrypted || encrypted
			c.plan(masters, chunkservers, !noGateway, mountDir)
			if err := c.up(ctx); err != nil {
				return err
			}
			env.recordStarted(c.Masters)
			c.warnOfTooFewServers()
			c.printStatus(env.out, asJSON)
			return nil
		}),
	}
	up.Flags().StringVar(&mountDir, "mount", "", "also mount the cluster on this directory, which is made if it is missing; down unmounts it")
	up.Flags().BoolVar(&encrypted, "encrypted", false, "make a cluster that encrypts, and lets in nobody but you and whom you give a token ('dfs admin token')")
	up.Flags().BoolVar(&noGateway, "no-gateway", false, "add no gateway, which serves the web page and WebHDFS")
	up.Flags().IntVar(&masters, "masters", 1, "how many masters, 1 or 3; an existing cluster only grows")
	up.Flags().IntVar(&chunkservers, "chunkservers", 4, "how many chunkservers; an existing cluster only grows")

	local.AddCommand(
		up,
		&cobra.Command{
			Use: "status", Short: "Print which processes run", Args: cobra.NoArgs,
			RunE: within(false, func(_ context.Context, c *localCluster, _ []string) error {
				c.printStatus(env.out, asJSON)
				return nil
			}),
		},
		&cobra.Command{
			Use: "down", Short: "Stop every process; the data stays", Args: cobra.NoArgs,
			RunE: within(false, func(ctx context.Context, c *localCluster, _ []string) error {
				env.dropCurrent(ctx, c.Masters)
				return c.down(ctx)
			}),
		},
		&cobra.Command{
			Use: "stop NODE ...", Short: "Stop processes cleanly (SIGTERM)", Args: cobra.MinimumNArgs(1),
			RunE: within(false, eachNode(func(ctx context.Context, c *localCluster, n *localNode) error { return c.stopNode(ctx, n) })),
		},
		&cobra.Command{
			Use: "kill NODE ...", Short: "Kill processes (SIGKILL)", Args: cobra.MinimumNArgs(1),
			RunE: within(false, eachNode(func(ctx context.Context, c *localCluster, n *localNode) error {
				if err := n.kill(ctx); err != nil {
					return fmt.Errorf("%s: %w", n.Name, err)
				}
				return nil
			})),
		},
		&cobra.Command{
			Use: "start NODE ...", Short: "Start processes again and return when they serve", Args: cobra.MinimumNArgs(1),
			RunE: within(false, func(ctx context.Context, c *localCluster, args []string) error {
				release, err := lockPorts(ctx, c.logf)
				if err != nil {
					return err
				}
				defer release()
				err = eachNode(func(ctx context.Context, c *localCluster, n *localNode) error {
					if n.alive() {
						return nil
					}
					return c.start(ctx, n)
				})(ctx, c, args)
				if err != nil {
					return err
				}
				return c.waitServing(ctx, args)
			}),
		},
	)
	return local
}

// waitServing waits until the named nodes are ready. The other nodes may be stopped.
func (c *localCluster) waitServing(ctx context.Context, names []string) error {
	some := *c
	some.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(n localNode) bool { return !slices.Contains(names, n.Name) })
	if err := some.waitReady(ctx); err != nil {
		return err
	}
	return errors.Join(some.waitListening(ctx), some.waitMounted(ctx))
}
