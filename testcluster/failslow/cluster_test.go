package failslow

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver"
	"dfs/chunkserver/store"
	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/onclient/health"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

// hardware describes a cluster with three masters, in which every disk is a vfstest.HardDisk.
type hardware struct {
	servers  int                       // 0: 5
	disks    int                       // of each chunkserver; 0: 1
	linkRate int64                     // of chunkservers and clients, in bytes per second; 0: 100 Mb/s
	adjust   func(*testcluster.Config) // may be nil
}

// cluster is a running cluster. Its methods belong to the test's goroutine.
type cluster struct {
	*testcluster.Cluster
	t        *testing.T
	ctx      context.Context
	linkRate int64
	disks    [][]*vfstest.HardDisk        // by chunkserver
	logs     map[string]*vfstest.HardDisk // the masters' Raft logs, by host
	admin    *client.Client
	clients  []*client.Client // by testcluster.ClientHost; the first is admin
	loads    []*load
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// slowLog sets the speed of a master's disk. Only appends wait for it, because the log's other
// calls hold a mutex, which would stop virtual time.
func (c *cluster) slowLog(host string, slowdown int) {
	c.logs[host].TakeTime(slowdown, "(*segmentLog).appendLocked")
}

// run runs a scenario in virtual time.
func run(t *testing.T, h hardware, scenario func(c *cluster)) {
	suite.Long(t)
	suite.NoRace(t)
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		c := &cluster{t: t, ctx: t.Context(), linkRate: cmp.Or(h.linkRate, 100e6/8), logs: map[string]*vfstest.HardDisk{}}
		var err error
		c.Cluster, err = testcluster.Start(c.ctx, c.configure(h, dir))
		check(t, err)
		defer c.close()
		for i := range c.disks {
			c.Net.SetRate(testcluster.ChunkserverHost(i), c.linkRate)
		}
		c.admin, _ = c.dial()
		scenario(c)
	})
}

// configure makes the disks, and returns the configuration that uses them.
func (c *cluster) configure(h hardware, dir string) testcluster.Config {
	c.disks = make([][]*vfstest.HardDisk, cmp.Or(h.servers, 5))
	for i := range c.disks {
		for range max(1, h.disks) {
			d := vfstest.NewHardDisk(vfstest.NewMem())
			d.TakeTime(1)
			d.Uncached()
			c.disks[i] = append(c.disks[i], d)
		}
	}
	cfg := testcluster.Config{Dir: dir, MasterCount: 3, Chunkservers: len(c.disks)}
	cfg.Chunkserver = func(i int, s *chunkserver.Config) {
		s.Disks = nil
		for n, d := range c.disks[i] {
			s.Disks = append(s.Disks, store.Disk{Name: fmt.Sprintf("disk-%d-%d", i, n), FS: d})
		}
	}
	cfg.Master = func(m *master.Config) {
		host := hostOf(m.Listen)
		if c.logs[host] == nil {
			c.logs[host] = vfstest.NewHardDisk(vfstest.NewMem())
			c.slowLog(host, 1)
		}
		m.LogFS = c.logs[host]
	}
	if level := os.Getenv("DFS_TEST_LOG"); level != "" {
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.LevelFromString(level)})
	}
	if h.adjust != nil {
		h.adjust(&cfg)
	}
	return cfg
}

func onChunkservers(change func(*chunkserver.Config)) func(*testcluster.Config) {
	return func(cfg *testcluster.Config) {
		base := cfg.Chunkserver
		cfg.Chunkserver = func(i int, s *chunkserver.Config) { base(i, s); change(s) }
	}
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

func (c *cluster) close() {
	for _, d := range slices.Concat(c.disks...) {
		d.Resume()
	}
	for _, d := range c.logs {
		d.Resume()
	}
	for _, l := range c.loads {
		l.stop()
	}
	for _, cl := range c.clients {
		cl.Close()
	}
	check(c.t, c.Close())
}

// dial returns a client on a machine of its own.
func (c *cluster) dial() (_ *client.Client, host string) {
	host = testcluster.ClientHost(len(c.clients))
	cl, err := c.Client(c.ctx, fmt.Sprint("client-", len(c.clients)))
	check(c.t, err)
	c.Net.SetRate(host, c.linkRate)
	c.clients = append(c.clients, cl)
	return cl, host
}

// leader returns the leader's host.
func (c *cluster) leader() string {
	all, err := c.admin.Admin().Masters(c.ctx)
	check(c.t, err)
	return hostOf(all[slices.IndexFunc(all, func(m client.MasterInfo) bool { return m.Leads })].Addr)
}

// health returns what `dfs admin health` would say.
func (c *cluster) health() health.Verdict {
	report, err := c.admin.Admin().ClusterReport(c.ctx)
	check(c.t, err)
	masters, err := c.admin.Admin().Masters(c.ctx)
	check(c.t, err)
	return health.Judge(report, masters, time.Now())
}

// restart kills a chunkserver, and starts it again after a change.
func (c *cluster) restart(server int, change func()) {
	check(c.t, c.KillChunkserver(c.ctx, server))
	change()
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	check(c.t, c.StartChunkserver(ctx, server))
}
