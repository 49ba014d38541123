package wide

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver"
	"dfs/chunkserver/store"
	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

const (
	servers   = 6
	replicas  = 3
	linkRate  = 1250e6 // bytes per second
	diskRate  = 200e6
	roundTrip = 200 * time.Microsecond
)

// hardware describes the servers.
type hardware struct {
	disks   int // of each chunkserver; 0: 4
	ssds    bool
	masters int // 0: 1
}

// cluster is a running cluster. The servers' random ids decide the places of its chunks.
type cluster struct {
	*testcluster.Cluster
	t       *testing.T
	ctx     context.Context
	rand    *rand.Rand
	disks   []*vfstest.HardDisk
	hosts   []string
	admin   *client.Client
	clients []*client.Client
	caches  bool // of the client that is being dialled
}

// run runs a scenario in virtual time.
func run(t *testing.T, h hardware, scenario func(c *cluster)) {
	suite.Long(t)
	suite.NoRace(t)
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		c := &cluster{t: t, ctx: t.Context(), rand: suite.Rand(t)}
		var err error
		c.Cluster, err = testcluster.Start(c.ctx, c.configure(h, dir))
		c.check(err)
		defer c.close()
		for _, addr := range c.Masters() {
			master, _, _ := net.SplitHostPort(addr)
			c.connect(master)
		}
		for i := range servers {
			c.connect(testcluster.ChunkserverHost(i))
		}
		c.admin = c.dial(false)
		time.Sleep(30 * time.Second) // The chunkservers probe their disks.
		scenario(c)
	})
}

func (c *cluster) configure(h hardware, dir string) testcluster.Config {
	newDisk, each := vfstest.NewHardDisk, cmp.Or(h.disks, 4)
	if h.ssds {
		newDisk = vfstest.NewSATASSD
	}
	for range servers * each {
		d := newDisk(vfstest.NewMem())
		d.TakeTime(1)
		c.disks = append(c.disks, d)
	}
	cfg := testcluster.Config{Dir: dir, Chunkservers: servers, MasterCount: h.masters}
	cfg.Client = func(cfg *client.Config) { cfg.CacheNames = c.caches }
	cfg.Chunkserver = func(i int, s *chunkserver.Config) {
		s.Disks, s.ScrubInterval = nil, -1
		for n, d := range c.disks[i*each:][:each] {
			s.Disks = append(s.Disks, store.Disk{Name: fmt.Sprintf("disk-%d-%d", i, n), FS: d})
		}
	}
	if level := os.Getenv("DFS_TEST_LOG"); level != "" {
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.LevelFromString(level)})
	}
	return cfg
}

func (c *cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) close() {
	for _, d := range c.disks {
		d.Resume()
	}
	for _, cl := range c.clients {
		cl.Close()
	}
	c.check(c.Close())
}

// connect plugs a host into the LAN.
func (c *cluster) connect(host string) {
	c.Net.SetRate(host, linkRate)
	for _, other := range c.hosts {
		c.Net.SetDelay(host, other, roundTrip/2)
		c.Net.SetDelay(other, host, roundTrip/2)
	}
	c.hosts = append(c.hosts, host)
}

// dial returns a client on a machine of its own. A mount's client caches.
func (c *cluster) dial(caches bool) *client.Client {
	c.connect(testcluster.ClientHost(len(c.clients)))
	c.caches = caches
	cl, err := c.Client(c.ctx, fmt.Sprint("client-", len(c.clients)))
	c.check(err)
	c.clients = append(c.clients, cl)
	return cl
}

// cold empties all page caches, and returns what the disks read during work and shortly after.
func (c *cluster) cold(work func()) (bytes int64) {
	time.Sleep(5 * time.Second) // Earlier work ends.
	all := func() {
		work()
		time.Sleep(2 * time.Second)
	}
	for _, d := range c.disks {
		inner := all
		all = func() {
			cost := d.Cold(inner)
			bytes += cost.Bytes
		}
	}
	all()
	return bytes
}

// job is what one client does. Its number tells it from the others.
type job func(cl *client.Client, number int) error

// together runs a job on n new clients, with empty caches. It returns the seconds until all have
// ended, and the bytes that the disks have read.
func (c *cluster) together(n int, caches bool, do job) (seconds float64, read int64) {
	var clients []*client.Client
	for range n {
		clients = append(clients, c.dial(caches))
	}
	errs := make([]error, n)
	read = c.cold(func() {
		began := time.Now()
		var wg sync.WaitGroup
		for i, cl := range clients {
			wg.Go(func() { errs[i] = do(cl, i) })
		}
		wg.Wait()
		seconds = time.Since(began).Seconds()
	})
	c.check(cmp.Or(errs...))
	return seconds, read
}

func fileName(number int) string { return fmt.Sprint("/file", number) }

// put writes a file of zeros, which take no memory in the disks, as `dfs put` does, and syncs it.
func (c *cluster) put(size int64) job {
	return func(cl *client.Client, number int) error { return writeFile(c.ctx, cl, fileName(number), size) }
}

func writeFile(ctx context.Context, cl *client.Client, name string, size int64) error {
	f, err := cl.Create(ctx, name, 0o644)
	if err != nil {
		return err
	}
	_, err = f.ReadFrom(io.LimitReader(zeros{}, size))
	return cmp.Or(err, f.Sync(ctx), f.Close())
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// withFile opens a file for a function.
func (c *cluster) withFile(cl *client.Client, name string, use func(*client.File) error) error {
	f, err := cl.Open(c.ctx, name)
	if err != nil {
		return err
	}
	return cmp.Or(use(f), f.Close())
}

// get reads a file as `dfs get` does.
func (c *cluster) get(cl *client.Client, number int) error {
	return c.withFile(cl, fileName(number), func(f *client.File) error {
		_, err := f.WriteTo(io.Discard)
		return err
	})
}

// cat reads a file as the kernel does for a mount: it keeps 4 MiB in flight, in order.
func (c *cluster) cat(size int64) job {
	const inFlight = 4
	return func(cl *client.Client, number int) error {
		return c.withFile(cl, fileName(number), func(f *client.File) (err error) {
			var pending []chan error
			for off := int64(0); off < size || len(pending) > 0; {
				for ; off < size && len(pending) < inFlight; off += dfs.MiB {
					done, buf, at := make(chan error, 1), make([]byte, dfs.MiB), off
					go func() {
						_, err := f.ReadAt(buf, at)
						done <- err
					}()
					pending = append(pending, done)
				}
				err, pending = cmp.Or(err, <-pending[0]), pending[1:]
			}
			return err
		})
	}
}

// readPart reads a range of the first file in small steps, as a task of Spark does.
func (c *cluster) readPart(cl *client.Client, off, n int64) error {
	return c.withFile(cl, fileName(0), func(f *client.File) error {
		if _, err := f.Seek(off, io.SeekStart); err != nil {
			return err
		}
		_, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, io.LimitReader(f, n), make([]byte, 128*dfs.KiB))
		return err
	})
}

// code converts all files to the code 4+2.
func (c *cluster) code(bytes int64) {
	c.check(c.admin.Admin().SetPolicy(c.ctx, "/", client.Policy{Code: client.Code{Data: 4, Parity: 2}}))
	for range 100 {
		time.Sleep(2 * time.Second)
		status, err := c.admin.Admin().PolicyStatus(c.ctx, "/")
		if c.check(err); len(status) > 0 && status[0].CodedBytes == bytes {
			return
		}
	}
	c.t.Fatal("the files were not coded")
}

// figures has named results.
type figures map[string]float64

// limit is the range in which a figure must lie; most is 0 if there is no upper end.
type limit struct{ least, most float64 }

// measure runs a scenario on several clusters, and checks the median of each figure.
func measure(t *testing.T, h hardware, limits map[string]limit, scenario func(c *cluster) figures) {
	const placements = 5
	all := map[string][]float64{}
	for seed := range suite.SeedRange(t, placements) {
		cryptotest.SetGlobalRandom(t, seed)
		run(t, h, func(c *cluster) {
			for name, value := range scenario(c) {
				all[name] = append(all[name], value)
			}
		})
	}
	for name, want := range limits {
		if len(all[name]) != placements {
			t.Fatalf("%s was measured %d times", name, len(all[name]))
		}
		slices.Sort(all[name])
		median := all[name][placements/2]
		if t.Logf("%s: %.3g of %.3g", name, median, all[name]); median < want.least || want.most > 0 && median > want.most {
			t.Errorf("%s is %.3g, want %+v", name, median, want)
		}
	}
}
