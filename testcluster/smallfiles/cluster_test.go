package smallfiles

import (
	"context"
	"io/fs"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

const (
	roundTrip    = 400 * time.Microsecond // between any two hosts
	syncTime     = 5 * time.Millisecond   // of a master's log
	chunkservers = 3
)

// cluster has three masters on a LAN. Its methods belong to the test's goroutine.
type cluster struct {
	*testcluster.Cluster
	t      *testing.T
	ctx    context.Context
	hosts  []string
	logs   map[string]*logDisk // by host
	admin  *client.Client      // caches nothing
	mounts []*mount
	adjust func(*client.Config) // for the client that is being dialled
}

// run runs a scenario in virtual time.
func run(t *testing.T, scenario func(c *cluster)) {
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		c := &cluster{t: t, ctx: t.Context(), logs: map[string]*logDisk{}}
		cfg := testcluster.Config{Dir: dir, MasterCount: 3, Chunkservers: chunkservers}
		cfg.Client = func(cfg *client.Config) { c.adjust(cfg) }
		cfg.Master = func(m *master.Config) {
			d := &logDisk{FS: vfstest.NewMem()}
			d.syncTime.Store(int64(syncTime))
			c.logs[hostOf(m.Listen)], m.LogFS = d, d
		}
		if level := os.Getenv("DFS_TEST_LOG"); level != "" {
			cfg.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.LevelFromString(level)})
		}
		var err error
		c.Cluster, err = testcluster.Start(c.ctx, cfg)
		c.check(err)
		defer c.close()
		for host, d := range c.logs {
			if c.connect(host); d.appends.Load() == 0 {
				t.Fatalf("no sync came from %s, so the masters' logs take no time", appendFunc)
			}
		}
		for i := range chunkservers {
			c.connect(testcluster.ChunkserverHost(i))
		}
		c.admin = c.dial(false).client
		scenario(c)
	})
}

func (c *cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) close() {
	for _, host := range c.hosts {
		c.Net.Resume(host)
	}
	for _, m := range c.mounts {
		m.unmount()
	}
	c.check(c.Close())
}

// connect adds a host to the LAN.
func (c *cluster) connect(host string) {
	c.setRoundTrip(host, c.hosts, roundTrip)
	c.hosts = append(c.hosts, host)
}

func (c *cluster) setRoundTrip(host string, peers []string, d time.Duration) {
	for _, peer := range peers {
		c.Net.SetDelay(host, peer, d/2)
		c.Net.SetDelay(peer, host, d/2)
	}
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// roles returns the hosts of the masters.
func (c *cluster) roles() (leader string, followers []string) {
	all, err := c.admin.Admin().Masters(c.ctx)
	c.check(err)
	for _, m := range all {
		if m.Leads {
			leader = hostOf(m.Addr)
		} else {
			followers = append(followers, hostOf(m.Addr))
		}
	}
	slices.Sort(followers)
	return leader, followers
}

// commits returns the number of entries in the Raft log.
func (c *cluster) commits() int {
	report, err := c.admin.Admin().ClusterReport(c.ctx)
	c.check(err)
	return int(report.Index)
}

// populate copies a tree into the cluster, and waits until no session or primary holds any of it.
func (c *cluster) populate(t tree) {
	m := c.mount()
	m.copy(t)
	m.unmount()
	time.Sleep(time.Minute)
}

// timed returns the virtual time that a function takes.
func timed(do func()) time.Duration {
	began := time.Now()
	do()
	return time.Since(began)
}

// appendFunc is the only function whose syncs take time. The log's other syncs are rare, and hold a
// mutex, which would stop virtual time.
const appendFunc = "(*segmentLog).appendLocked"

// logDisk is the disk of a master's Raft log.
type logDisk struct {
	vfs.FS
	syncTime, appends atomic.Int64
}

func (d *logDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return logFile{f, d}, nil
}

type logFile struct {
	vfs.File
	d *logDisk
}

func (f logFile) Sync() error {
	callers := make([]uintptr, 4)
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers)])
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); strings.HasSuffix(frame.Function, appendFunc) {
			f.d.appends.Add(1)
			time.Sleep(time.Duration(f.d.syncTime.Load()))
		}
	}
	return f.File.Sync()
}
