package testcluster

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/trash"
	"dfs/master"
)

const clockYear = 365 * 24 * time.Hour

// hostClocks has how far each host's clock is ahead.
type hostClocks struct{ ahead sync.Map }

// install gives the servers of a cluster these clocks, on top of those that they have.
func (h *hostClocks) install(cfg *Config) {
	before := *cfg
	cfg.Master = func(c *master.Config) {
		if c.Clock = time.Now; before.Master != nil {
			before.Master(c)
		}
		host, _, _ := net.SplitHostPort(c.Listen)
		c.Clock = h.shifted(host, c.Clock)
	}
	cfg.Chunkserver = func(i int, c *chunkserver.Config) {
		if before.Chunkserver != nil {
			before.Chunkserver(i, c)
		}
		c.Clock = h.shifted(ChunkserverHost(i), time.Now)
	}
}

func (h *hostClocks) shifted(host string, clock func() time.Time) func() time.Time {
	return func() time.Time {
		if by, ok := h.ahead.Load(host); ok {
			return clock().Add(by.(time.Duration))
		}
		return clock()
	}
}

// aging is a cluster in which files in /d and in the trash go after agingLimit.
type aging struct {
	hostClocks
	ctx context.Context
	t   *testing.T
	cl  *Cluster
	c   *client.Client
}

const agingLimit = 80 * time.Second

func withAging(t *testing.T, cfg Config, test func(*aging)) {
	a := &aging{}
	a.install(&cfg)
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		a.ctx, a.t, a.cl, a.c = ctx, t, cl, cl.admin(ctx, t)
		defer a.c.Close()
		check(t, a.c.Mkdir(ctx, "/d", 0o755))
		check(t, a.c.Admin().SetSettings(ctx, map[string]string{"trash_interval": agingLimit.String()}))
		check(t, a.c.Admin().SetExpiry(ctx, "/d", []client.ExpiryClause{{Age: agingLimit}}, client.ExpiryOptions{TrashUser: "root"}))
		test(a)
	})
}

// place creates a file and a checkpoint, and returns their paths.
func (a *aging) place() []string {
	checkpoint := trash.Root("ann") + "/" + trash.CheckpointName(time.Now())
	check(a.t, a.c.MkdirAll(a.ctx, checkpoint, 0o700))
	mustWriteFile(a.ctx, a.t, a.c, "/d/f", nil)
	return []string{"/d/f", checkpoint}
}

func (a *aging) wantAfter(wait time.Duration, paths []string, want error) {
	a.t.Helper()
	time.Sleep(wait)
	for _, path := range paths {
		if _, err := a.c.Stat(a.ctx, path); !errors.Is(err, want) {
			a.t.Errorf("%s: %v, want %v", path, err, want)
		}
	}
}

func (a *aging) wantReport(machine string, ahead time.Duration, doubt bool) {
	a.t.Helper()
	r, err := a.c.Admin().ClusterReport(a.ctx)
	check(a.t, err)
	if len(r.WrongClocks) > 1 || r.WrongClocks[machine].Round(time.Minute) != ahead || (r.TimeDoubt != "") != doubt {
		a.t.Errorf("wrong clocks: %v; doubt: %q", r.WrongClocks, r.TimeDoubt)
	}
}

func (a *aging) restartMaster(ahead time.Duration) {
	a.cl.killMaster(0)
	a.ahead.Store(masterHost(0), ahead)
	check(a.t, a.cl.startMaster(a.ctx, 0))
}

// A leader that was ahead deleted today's files, and so did the successor of one that was behind.
func TestMastersOutvoteAWrongClock(t *testing.T) {
	for _, by := range []time.Duration{clockYear, -clockYear} {
		withAging(t, Config{Chunkservers: 1, MasterCount: 3}, func(a *aging) {
			right, wrong := a.cl.leader(), (a.cl.leader()+1)%3
			a.cl.killMaster(wrong)
			a.ahead.Store(masterHost(wrong), by)
			check(a.t, a.cl.startMaster(a.ctx, wrong))
			time.Sleep(10 * time.Second)
			a.wantReport(masterHost(wrong), by, false)
			check(a.t, a.c.Admin().TransferLeadership(a.ctx, a.cl.Masters()[wrong]))
			paths := a.place()
			a.wantAfter(15*time.Second, paths, nil)
			a.wantReport(masterHost(wrong), by, false)
			check(a.t, a.c.Admin().TransferLeadership(a.ctx, a.cl.Masters()[right]))
			a.wantAfter(15*time.Second, paths, nil)
		})
	}
}

func TestChunkserversOutvoteAWrongClock(t *testing.T) {
	withAging(t, Config{Chunkservers: 2}, func(a *aging) {
		paths := a.place()
		a.ahead.Store(masterHost(0), clockYear)
		a.wantAfter(25*time.Second, paths, nil)

		a.cl.kills(a.ctx, a.t, 0) // as after a power cut, the master starts first
		a.cl.kills(a.ctx, a.t, 1)
		a.restartMaster(clockYear)
		a.wantAfter(25*time.Second, paths, nil)
		a.cl.starts(a.ctx, a.t, 0)
		a.cl.starts(a.ctx, a.t, 1)
		a.wantAfter(15*time.Second, paths, nil)
		a.wantReport(masterHost(0), clockYear, false)
		a.wantAfter(40*time.Second, paths, client.ErrNotExist)
	})
}

func TestUnconfirmedTimeDeletesNothing(t *testing.T) {
	withAging(t, Config{Chunkservers: 2}, func(a *aging) {
		paths := a.place()
		a.cl.kills(a.ctx, a.t, 0)
		a.cl.kills(a.ctx, a.t, 1)
		a.wantAfter(2*agingLimit, paths, nil)
		a.cl.starts(a.ctx, a.t, 0)
		a.cl.starts(a.ctx, a.t, 1)
		a.wantAfter(agingLimit, paths, client.ErrNotExist)
	})
}

func TestTwoClocksThatDisagreeDeleteNothing(t *testing.T) {
	for _, by := range []time.Duration{clockYear, -clockYear} {
		withAging(t, Config{Chunkservers: 1}, func(a *aging) {
			a.restartMaster(by)
			paths := a.place()
			a.wantAfter(25*time.Second, paths, nil)
			a.wantReport(ChunkserverHost(0), -by, true)
			a.restartMaster(0)
			a.wantAfter(25*time.Second, paths, nil)
		})
	}
}
