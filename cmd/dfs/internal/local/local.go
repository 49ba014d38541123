package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/internal/dfs"
	"dfs/internal/platform"
	"dfs/internal/vfs"
	"dfs/internal/wording"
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
	Class     string `json:"class,omitempty"`      // only for a chunkserver; "" for the default class
	Version   string `json:"version,omitempty"`    // of its process; "" up to release 0.8.0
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
		return nil, nil, fmt.Errorf("no local cluster in %s: %w; create one with: dfs local up --dir %s", dir, cli.Cause(err), wording.Quote(dir))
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
	return platform.ReplaceFile(c.path(ClusterFileName), append(b, '\n'), 0o644)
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
