package testcluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"dfs/client"
	"dfs/master"
)

// simClocks sets the clock of one server's host at a time wrong by up to a year. Meanwhile it
// creates files under an expiry rule of a day, none of which may go.
//
// The fault model: a master's clock goes wrong while the master runs, and its next start corrects
// it. A master that starts with a wrong clock misjudges keys and permits until it has heard the
// others, which the other models do not allow for. clocks_test.go covers such starts.
type simClocks struct {
	hostClocks
	files int
}

func (k *simClocks) start(ctx context.Context, s *sim, admin *client.Client, wg *sync.WaitGroup, stop <-chan struct{}) {
	s.must(admin.Mkdir(ctx, "/aging", 0o755))
	s.must(admin.Admin().SetExpiry(ctx, "/aging", []client.ExpiryClause{{Age: 24 * time.Hour}}, client.ExpiryOptions{TrashUser: "root"}))
	s.repeat(wg, stop, 9700, 5*time.Second, func(rng *rand.Rand) {
		host := ChunkserverHost(rng.IntN(s.cl.Chunkservers()))
		if i := s.cl.leader(); i >= 0 && rng.IntN(4) > 0 {
			host = masterHost(i)
		}
		by := time.Duration(rng.Int64N(int64(2*clockYear))) - clockYear
		s.count("wrong clock")
		s.trace.note("the clock of %s is %v ahead", host, by)
		k.ahead.Clear()
		k.ahead.Store(host, by)
		s.must(admin.WriteFile(ctx, fmt.Sprint("/aging/", k.files), nil, 0o644))
		k.files++
	})
}

// check expects all files, with today's date.
func (k *simClocks) check(ctx context.Context, s *sim, admin *client.Client) {
	for i := range k.files {
		info, err := admin.Stat(ctx, fmt.Sprint("/aging/", i))
		s.must(err)
		if time.Since(info.ModTime()).Abs() > time.Hour {
			s.t.Errorf("seed %d: /aging/%d is dated %v", s.seed, i, info.ModTime())
		}
	}
}

// slowestClock is the lowest rate of a client's clock, against a master's, that the trust period
// allows (docs/design/caching.md).
const slowestClock = 0.75

// clockAtRate returns a client.Config.Suspended that makes the clock for leases run at a rate.
func clockAtRate(rate float64) func() time.Duration {
	began := time.Now()
	return func() time.Duration { return time.Duration((rate - 1) * float64(time.Since(began))) }
}

// configure gives the servers their clocks.
func (k *simClocks) configure(cfg *Config) {
	k.install(cfg)
	installed := cfg.Master
	cfg.Master = func(c *master.Config) {
		host, _, _ := net.SplitHostPort(c.Listen)
		k.ahead.Delete(host)
		installed(c)
	}
}
