package chunkio_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client/internal/chunkio"
	"dfs/client/internal/fake"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

const seek = 10 * time.Millisecond

// disks delays the reads of a bench. It numbers the servers in the client's order of preference.
type disks struct {
	b *bench
	t *testing.T

	mu    sync.Mutex
	delay func(server int, n int64) time.Duration // guarded by mu; negative: the read fails
	asked [3]int64                                // guarded by mu: bytes
}

// withDisks runs f with a client that has asked no server but the first.
func withDisks(t *testing.T, f func(d *disks)) {
	run(t, chunkio.Config{}, func(t *testing.T, b *bench) {
		d := &disks{b: b, t: t}
		b.fill(t, dfs.BlockSize)
		for i, id := range chunkio.Order(b.x, b.loc()) {
			s := b.Servers[slices.IndexFunc(b.Servers, func(s *fake.Server) bool { return s.ID == uint64(id) })]
			s.OnRead = func(ctx context.Context, req *dfsv1.ReadRequest) error {
				d.mu.Lock()
				d.asked[i] += req.GetLength()
				delay := d.delay(i, req.GetLength())
				if d.mu.Unlock(); delay < 0 {
					return dfserr.ErrBusy
				}
				return async.Sleep(ctx, delay)
			}
		}
		d.take(seek, seek, seek)
		d.read(1, 20, 1)
		f(d)
	})
}

func (d *disks) set(delay func(server int, n int64) time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.delay = delay
}

func (d *disks) take(delays ...time.Duration) {
	d.set(func(i int, _ int64) time.Duration { return delays[i] })
}

// read makes reads of the sizes in turn, and returns the bytes that each server was asked for.
func (d *disks) read(threads, reads int, sizes ...int64) (asked [3]int64, took time.Duration) {
	began := time.Now()
	var next atomic.Int64
	var wg sync.WaitGroup
	for range threads {
		wg.Go(func() {
			for i := int(next.Add(1)); i <= reads; i = int(next.Add(1)) {
				d.b.read(d.t, 0, sizes[i%len(sizes)])
			}
		})
	}
	wg.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	asked, d.asked = d.asked, [3]int64{}
	return asked, time.Since(began)
}

// queues returns the delays of disks that serve one read at a time.
func queues(costs ...time.Duration) func(int, int64) time.Duration {
	var idleAt [3]time.Time
	return func(i int, _ int64) time.Duration {
		idleAt[i] = time.Now().Add(max(0, time.Until(idleAt[i])) + costs[i])
		return time.Until(idleAt[i])
	}
}

func TestSlowServersComeLastUntilTheyRecover(t *testing.T) {
	for name, delays := range map[string][]time.Duration{
		"10 times":  {10 * seek, seek, seek},
		"100 times": {100 * seek, seek, seek},
		"hung":      {time.Hour, seek, seek},
		"two hung":  {time.Hour, time.Hour, seek},
	} {
		t.Run(name, func(t *testing.T) {
			withDisks(t, func(d *disks) {
				d.take(delays...)
				if _, took := d.read(1, 50, 1); took > 9*time.Second {
					t.Errorf("the first reads took %v", took)
				}
				if asked, _ := d.read(1, 50, 1); asked != [3]int64{1: 50} && asked != [3]int64{2: 50} {
					t.Errorf("the servers got %v reads, want all on a fast one", asked)
				}
				time.Sleep(time.Minute)
				if asked, _ := d.read(1, 50, 1); asked[0] != 1 {
					t.Errorf("the servers got %v reads, want one trial of the first", asked)
				}
				d.take(seek, seek, seek)
				time.Sleep(time.Minute)
				if asked, _ := d.read(1, 50, 1); asked[0] != 50 {
					t.Errorf("the servers got %v reads after the first has recovered", asked)
				}
			})
		})
	}
}

// A read waited for its timeout if the replica of its hedge did not return the bytes either.
func TestHedgeReachesTheThirdReplica(t *testing.T) {
	for _, second := range []time.Duration{time.Hour, -1} {
		withDisks(t, func(d *disks) {
			d.take(time.Hour, second, seek)
			if _, took := d.read(1, 1, 1); took > time.Second/2 {
				t.Errorf("with a second replica that takes %v, the read took %v", second, took)
			}
		})
	}
}

func TestScanKeepsItsReplica(t *testing.T) {
	withDisks(t, func(d *disks) {
		d.take(-1, seek, seek) // the client learns how fast the second is without a queue
		d.read(1, 20, dfs.MiB)
		d.set(queues(seek, seek, seek))
		if asked, _ := d.read(8, 300, dfs.MiB); asked[0] != 300*dfs.MiB {
			t.Errorf("the servers were asked for %v bytes", asked)
		}
		d.take(90*seek, 90*seek, 90*seek)
		d.read(1, 1, dfs.MiB)
		d.take(seek, seek, seek)
		if asked, _ := d.read(1, 200, dfs.MiB); asked[0] != 200*dfs.MiB {
			t.Errorf("after a pause, the servers were asked for %v bytes", asked)
		}
	})
}

func TestHealthyServersGetFewHedges(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	sometimes := func(int, int64) time.Duration { return seek/50 + 3*seek*time.Duration(rng.IntN(8)/7) }
	for name, c := range map[string]struct {
		threads int
		delay   func(int, int64) time.Duration
	}{
		"overloaded by one hot chunk": {64, queues(5*seek, 5*seek, 5*seek)},
		"hard disks and an SSD":       {8, queues(seek, seek/50, seek)},
		"cache hits and seeks":        {1, sometimes},
	} {
		t.Run(name, func(t *testing.T) {
			withDisks(t, func(d *disks) {
				const reads = 1000
				d.set(c.delay)
				asked, _ := d.read(c.threads, reads, 1)
				if t.Log(asked); asked[0]+asked[1]+asked[2] > 1.05*reads {
					t.Errorf("the servers got %v requests for %d reads", asked, reads)
				}
			})
		})
	}
}

func TestSmallReadsEarnNoLargeHedges(t *testing.T) {
	run(t, chunkio.Config{HedgeAfter: seek}, func(t *testing.T, b *bench) {
		b.fill(t, dfs.BlockSize)
		var large atomic.Int64
		for _, s := range b.Servers {
			s.OnRead = func(ctx context.Context, req *dfsv1.ReadRequest) error {
				large.Add(req.GetLength() / dfs.MiB)
				return async.Sleep(ctx, 20*seek*time.Duration(req.GetLength()/dfs.MiB))
			}
		}
		for range 15 {
			b.read(t, dfs.MiB, dfs.MiB)
			for range 25 {
				b.read(t, 0, 1)
			}
		}
		if hedged := large.Load() - 15; hedged != 1 {
			t.Errorf("%d large reads were hedged, want only the first", hedged)
		}
	})
}

// Each of these hedges makes a second disk read a window of 8 MiB.
func TestHedgesPayForReadAhead(t *testing.T) {
	run(t, chunkio.Config{HedgeAfter: seek}, func(t *testing.T, b *bench) {
		const reads = 400
		b.fill(t, dfs.BlockSize)
		var asked atomic.Int64
		for _, s := range b.Servers {
			s.OnRead = func(ctx context.Context, _ *dfsv1.ReadRequest) error {
				asked.Add(1)
				return async.Sleep(ctx, 20*seek)
			}
		}
		for range reads {
			b.read(t, 0, dfs.MiB)
		}
		if hedged := asked.Load() - reads; hedged == 0 || 8*hedged > reads/20 {
			t.Errorf("%d of %d reads were hedged", hedged, reads)
		}
	})
}
