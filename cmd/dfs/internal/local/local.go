package local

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
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/cmd/dfs/internal/mount"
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
//	D/s3-key.json               the key that is printed for S3 clients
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
	RoleMount       = "mount"
)

// Names of files in a cluster's directory.
const (
	ClusterFileName = "cluster.json"
	backupsName     = "backups"
	LockName        = "lock"
	logsName        = "logs" // made first, so it marks the directory as a cluster's
)

// Time limits of local clusters.
const (
	readyTimeout = 60 * time.Second // until a started cluster serves
	stopTimeout  = 10 * time.Second // between SIGTERM and SIGKILL
)

// Node is one process of a local cluster. A stopped node keeps its last process.
type Node struct {
	Role      string `json:"role"`
	Name      string `json:"name"`
	Address   string `json:"address"`              // "" for a mount
	S3Address string `json:"s3_address,omitempty"` // only for a gateway
	processID
	DataDir string `json:"data_dir"` // for a mount, the mount point
	LogFile string `json:"log_file"`
}

// Cluster is the content of cluster.json.
type Cluster struct {
	Masters   []string `json:"masters"`
	Nodes     []Node   `json:"nodes"`
	Encrypted bool     `json:"encrypted,omitempty"` // if set, access also needs a certificate
	// Deployment changes when several masters have to move to other ports.
	Deployment dfs.Deployment `json:"deployment,omitempty"`

	Dir string `json:"-"`
	env *cli.Env
	// children maps the pid of each process that this command started to a channel that is closed
	// when the process exits.
	children map[int]<-chan struct{}
	// Extra is added to the environment of started processes.
	Extra []string `json:"-"`
	// Logf prints a progress message.
	Logf func(format string, args ...any) `json:"-"`
}

// OpenCluster reads the cluster of a directory and takes its lock until release is called.
// With create, a missing or empty directory becomes a cluster's.
func OpenCluster(ctx context.Context, env *cli.Env, dir string, create bool) (c *Cluster, release func(), err error) {
	dir, err = filepath.Abs(dir)
	if err != nil {
		return nil, nil, err
	}
	c = &Cluster{Dir: dir, env: env, children: map[int]<-chan struct{}{}}
	c.Logf = func(format string, args ...any) { cli.PrintWrapped(env.Err, format+"\n", args...) }
	if create {
		ours, err := daemon.EmptyOrMarked(dir, logsName)
		if err != nil {
			return nil, nil, err
		}
		if !ours {
			return nil, nil, fmt.Errorf("%s is not empty and does not contain a local cluster; choose another directory with --dir", dir)
		}
		if err := os.MkdirAll(c.path(logsName), 0o755); err != nil {
			return nil, nil, err
		}
	} else if _, err := os.Stat(c.path(ClusterFileName)); err != nil {
		return nil, nil, fmt.Errorf("no local cluster in %s: %w; create one with: dfs local up --dir %s", dir, cli.Cause(err), quote.Shell(dir))
	}
	if release, err = c.lock(ctx); err != nil {
		return nil, nil, fmt.Errorf("locking %s: %w", dir, err)
	}
	b, err := os.ReadFile(c.path(ClusterFileName))
	switch {
	case errors.Is(err, fs.ErrNotExist) && create:
	case err != nil:
		release()
		return nil, nil, err
	default:
		if err := json.Unmarshal(b, c); err != nil {
			release()
			return nil, nil, fmt.Errorf("%s is corrupt: %w", c.path(ClusterFileName), err)
		}
		c.fixMovedPaths()
	}
	return c, release, nil
}

// fixMovedPaths corrects the recorded paths after the directory was moved or copied. A copy forgets
// the processes and mounts, which belong to the original.
func (c *Cluster) fixMovedPaths() {
	copied := false
	for i := range c.Nodes {
		n := &c.Nodes[i]
		if n.Role == RoleMount || n.DataDir == c.path(n.Name) {
			continue
		}
		if _, err := os.Stat(n.DataDir); err == nil {
			n.processID, copied = processID{}, true
		}
		n.DataDir, n.LogFile = c.path(n.Name), c.logFile(n.Name)
	}
	if copied {
		c.Nodes = slices.DeleteFunc(c.Nodes, func(n Node) bool { return n.Role == RoleMount })
	}
}

func (c *Cluster) logFile(name string) string {
	return filepath.Join(c.Dir, logsName, name+".log")
}

// lock waits until no other command works on the cluster.
func (c *Cluster) lock(ctx context.Context) (release func(), err error) {
	disk, err := vfs.OS(c.Dir)
	if err != nil {
		return nil, err
	}
	defer disk.Close()
	var l vfs.Unlocker
	locked := func(err error) bool { return errors.Is(err, vfs.ErrLocked) }
	err = daemon.RetryWhileBusy(ctx, locked, func() (err error) {
		l, err = disk.Lock(LockName)
		return err
	}, func() { c.Logf("waiting for another 'dfs local' command that is using %s", c.Dir) })
	return func() { l.Close() }, err // closing releases the lock
}

func (c *Cluster) path(name string) string { return filepath.Join(c.Dir, name) }

func (c *Cluster) save() error {
	b, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	return cli.WriteFileAtomic(c.path(ClusterFileName), append(b, '\n'))
}

func (c *Cluster) node(name string) (*Node, error) {
	var names []string
	for i := range c.Nodes {
		if c.Nodes[i].Name == name {
			return &c.Nodes[i], nil
		}
		names = append(names, c.Nodes[i].Name)
	}
	return nil, fmt.Errorf("no node %q; the nodes are %s", name, strings.Join(names, ", "))
}

// Plan adds nodes until the cluster has the given numbers of masters and chunkservers, a gateway if
// requested, and a mount on mountDir unless that is "".
func (c *Cluster) Plan(masters, chunkservers int, gateway bool, mountDir string) {
	add := func(role, name, dir string) {
		if _, err := c.node(name); err == nil {
			return
		}
		c.Nodes = append(c.Nodes, Node{Role: role, Name: name, DataDir: dir, LogFile: c.logFile(name)})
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
	mounts := c.nodesOf(RoleMount)
	if mountDir != "" && !slices.ContainsFunc(mounts, func(n *Node) bool { return n.DataDir == mountDir }) {
		add(RoleMount, fmt.Sprintf("mount%d", len(mounts)+1), mountDir)
	}
}

func (c *Cluster) nodesOf(role string) []*Node {
	var nodes []*Node
	for i := range c.Nodes {
		if c.Nodes[i].Role == role {
			nodes = append(nodes, &c.Nodes[i])
		}
	}
	return nodes
}

// Up starts the stopped nodes. It returns when the cluster serves, every chunkserver has registered
// and every mount is ready.
func (c *Cluster) Up(ctx context.Context) error {
	start := func(role string) error {
		for _, n := range c.nodesOf(role) {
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
	if err := start(roleMaster); err != nil {
		return err
	}
	if err := c.admit(ctx); err != nil {
		return err
	}
	if err := start(roleChunkserver); err != nil {
		return err
	}
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	if err := start(roleGateway); err != nil {
		return err
	}
	if err := c.waitListening(ctx); err != nil {
		return err
	}
	release()
	if err := start(RoleMount); err != nil {
		return err
	}
	return c.waitMounted(ctx)
}

// exitedError returns the error for a node whose process exited unexpectedly.
func (n *Node) exitedError() error {
	return fmt.Errorf("%s exited unexpectedly; the last lines of %s are:\n%s", n.Name, n.LogFile, tailOf(n.LogFile, 10))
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
			n.Name, wanted, quote.Shell(c.Dir))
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
	return c.asServer(n, []string{"chunkserver", "--dirs", n.DataDir, "--listen", n.Address, "--masters", strings.Join(c.Masters, ","), "--log-format", "json"})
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

// warnOfTooFewServers warns if there are fewer chunkservers than a write needs.
func (c *Cluster) warnOfTooFewServers() {
	s := config.DefaultMaster()
	if err := config.NewLayered("master", s).LoadEnv(c.env.Lookup); err != nil {
		return // the master has reported the error
	}
	if n := len(c.nodesOf(roleChunkserver)); n < s.MinReplicas {
		c.Logf("warning: files over %s cannot be written: writes need %d chunkservers (min_replicas), but the cluster has %d", cli.HumanSize(dfs.InlineMax), s.MinReplicas, n)
	}
}

// launch runs this binary as a new process in its own session, with its output in the node's log.
func (c *Cluster) launch(n *Node) error {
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
	n.processID = id
	ended := make(chan struct{})
	go func() {
		cmd.Wait() // the process's log tells how it ended
		close(ended)
	}()
	c.children[id.Pid] = ended
	return nil
}

// WaitReady waits until a master answers and every chunkserver is registered and live, and then
// creates the user's home directory. After a timeout its error names the missing nodes.
func (c *Cluster) WaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	begin := c.env.Now()
	specified := begin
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
		if now := c.env.Now(); now.Sub(specified) >= time.Second {
			specified = now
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

// printStatus prints a row per node.
func (c *Cluster) printStatus(w io.Writer, asJSON bool) {
	state := func(n Node) string {
		if n.Alive() {
			return "running"
		}
		return "stopped"
	}
	fields := map[string]any{"masters": c.Masters, "dir": c.Dir}
	gateway := c.describeGateway(fields)
	if asJSON {
		type row struct {
			Node
			State string `json:"state"`
		}
		rows := []row{}
		for _, n := range c.Nodes {
			rows = append(rows, row{n, state(n)})
		}
		fields["nodes"] = rows
		cli.EncodeJSON(w, fields, "")
		return
	}
	t := cli.Table{}
	t.Add("NODE", "STATE", "ADDRESS", "PID", "DATA", "LOG")
	for _, n := range c.Nodes {
		pid := "-"
		if n.Alive() {
			pid = fmt.Sprint(n.Pid)
		}
		t.Add(n.Name, state(n), cmp.Or(n.Address, "-"), pid, n.DataDir, n.LogFile)
	}
	t.Print(w)
	fmt.Fprint(w, gateway)
}

// Command returns `dfs local`.
func Command(env *cli.Env) *cobra.Command {
	local := &cobra.Command{Use: "local", Short: "Run a cluster of separate processes on this machine"}
	cli.OnlySubcommands(env, local)
	var dir string
	var asJSON bool
	local.PersistentFlags().StringVar(&dir, "dir", "dfs-local", "the cluster's directory")
	local.PersistentFlags().BoolVar(&asJSON, "json", false, "print JSON")

	// within opens and locks the cluster, and runs do on it.
	within := func(create bool, do func(ctx context.Context, c *Cluster, args []string) error) func(*cobra.Command, []string) error {
		return func(cmd *cobra.Command, args []string) error {
			c, release, err := OpenCluster(cmd.Context(), env, dir, create)
			if err != nil {
				return err
			}
			defer release()
			return do(cmd.Context(), c, args)
		}
	}
	eachNode := func(do func(ctx context.Context, c *Cluster, n *Node) error) func(context.Context, *Cluster, []string) error {
		return func(ctx context.Context, c *Cluster, args []string) error {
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
		Use: "up", Short: "Start the cluster, or its stopped processes, and wait until it is ready", Args: cobra.NoArgs,
		RunE: within(true, func(ctx context.Context, c *Cluster, _ []string) error {
			if chunkservers < 1 || chunkservers > 100 {
				return &cli.UsageError{Text: fmt.Sprintf("--chunkservers %d: expected 1 to 100", chunkservers)}
			}
			if masters != 1 && masters != 3 {
				return &cli.UsageError{Text: fmt.Sprintf("--masters %d: expected 1, or 3 to tolerate the failure of one", masters)}
			}
			if mountDir != "" {
				var err error
				if mountDir, err = filepath.Abs(mountDir); err != nil {
					return err
				}
			}
			if encrypted && !c.Encrypted && len(c.Nodes) > 0 {
				return &cli.UsageError{Text: c.Dir + " already has an unencrypted cluster; --encrypted applies only to a new cluster"}
			}
			c.Encrypted = c.Encrypted || encrypted
			c.Plan(masters, chunkservers, !noGateway, mountDir)
			if err := c.Up(ctx); err != nil {
				return err
			}
			env.RecordStarted(c.Masters)
			c.warnOfTooFewServers()
			c.prepareS3(ctx)
			c.printStatus(env.Out, asJSON)
			return nil
		}),
	}
	up.Flags().StringVar(&mountDir, "mount", "", "also mount the cluster on this directory, creating it if necessary; 'dfs local down' unmounts it")
	up.Flags().BoolVar(&encrypted, "encrypted", false, "create a cluster that uses TLS and admits only you and those who have a token (see 'dfs admin token')")
	up.Flags().BoolVar(&noGateway, "no-gateway", false, "do not add a gateway, which serves the web UI, WebHDFS and S3")
	up.Flags().IntVar(&masters, "masters", 1, "number of masters, 1 or 3; an existing cluster never shrinks")
	up.Flags().IntVar(&chunkservers, "chunkservers", 4, "number of chunkservers; an existing cluster never shrinks")

	local.AddCommand(
		up,
		&cobra.Command{
			Use: "status", Short: "List the cluster's processes and their states", Args: cobra.NoArgs,
			RunE: within(false, func(_ context.Context, c *Cluster, _ []string) error {
				c.printStatus(env.Out, asJSON)
				return nil
			}),
		},
		&cobra.Command{
			Use: "down", Short: "Stop all processes and keep the data", Args: cobra.NoArgs,
			RunE: within(false, func(ctx context.Context, c *Cluster, _ []string) error {
				env.DropCurrent(ctx, c.Masters)
				return c.Down(ctx)
			}),
		},
		&cobra.Command{
			Use: "stop NODE ...", Short: "Stop processes cleanly (SIGTERM)", Args: cobra.MinimumNArgs(1),
			RunE: within(false, eachNode(func(ctx context.Context, c *Cluster, n *Node) error { return c.stopNode(ctx, n) })),
		},
		&cobra.Command{
			Use: "kill NODE ...", Short: "Kill processes (SIGKILL)", Args: cobra.MinimumNArgs(1),
			RunE: within(false, eachNode(func(ctx context.Context, c *Cluster, n *Node) error {
				if err := n.Kill(ctx); err != nil {
					return fmt.Errorf("%s: %w", n.Name, err)
				}
				return nil
			})),
		},
		&cobra.Command{
			Use: "start NODE ...", Short: "Start stopped processes and wait until they are ready", Args: cobra.MinimumNArgs(1),
			RunE: within(false, func(ctx context.Context, c *Cluster, args []string) error {
				release, err := daemon.LockPorts(ctx, c.Logf)
				if err != nil {
					return err
				}
				defer release()
				err = eachNode(func(ctx context.Context, c *Cluster, n *Node) error {
					if n.Alive() {
						return nil
					}
					return c.Start(ctx, n)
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
func (c *Cluster) waitServing(ctx context.Context, names []string) error {
	some := *c
	some.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return !slices.Contains(names, n.Name) })
	if err := some.WaitReady(ctx); err != nil {
		return err
	}
	return errors.Join(some.waitListening(ctx), some.waitMounted(ctx))
}
