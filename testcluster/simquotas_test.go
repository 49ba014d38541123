package testcluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// quotas is the part of the simulation in which clients write, move, link and remove below nested
// quotas, and are killed with files open. All other parts work below a wide quota on the root. At
// the end, every master's sums must equal a recount.
type quotas struct{}

const simQuotaClients = 2

// simQuotas are small enough that both kinds of limit refuse changes.
var simQuotas = []client.Quota{
	{Path: "/", NameLimit: 1 << 30, SpaceLimit: 1 << 50},
	{Path: "/quota", NameLimit: 12, SpaceLimit: 120 * dfs.KiB},
	{Path: "/quota/inner", NameLimit: 5, SpaceLimit: 60 * dfs.KiB},
}

func (quotas) setup(ctx context.Context, s *sim, c *client.Client) {
	s.must(c.MkdirAll(ctx, "/quota/inner", 0o777))
	s.must(c.Mkdir(ctx, "/unlimited", 0o777))
	admin := s.administrator(ctx, 98)
	defer admin.Close()
	for _, q := range simQuotas {
		s.must(admin.Admin().SetQuota(ctx, q.Path, client.QuotaChange{Names: &q.NameLimit, Space: &q.SpaceLimit}))
	}
}

// work is one client after another, until stop.
func (q quotas) work(ctx context.Context, s *sim, id int, stop <-chan struct{}) {
	defer s.recoverFailed()
	rng := s.rng(9700 + uint64(id))
	time.Sleep(time.Second) // the simulation's faults hit the clients that are created first
	for life := 0; ; life++ {
		c, host, err := s.cl.clientAndHost(ctx, fmt.Sprint("quota-", id, "-", life))
		s.must(err)
		for range 40 {
			select {
			case <-stop:
				_ = c.Close() // its session may have ended
				return
			case <-time.After(time.Duration(rng.IntN(400)) * time.Millisecond):
			}
			q.expect(s, q.change(ctx, rng, c))
		}
		if f, err := c.OpenFile(ctx, q.path(rng), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666); q.expect(s, err) {
			_, err = f.Write(make([]byte, 2*dfs.InlineMax))
			q.expect(s, err)
		}
		s.cl.Net.Pause(host) // it dies, and the leader records the file's length
		dead, cancel := context.WithCancel(ctx)
		cancel()
		_ = c.Shutdown(dead)
		s.cl.Net.Resume(host)
	}
}

func (quotas) path(rng *rand.Rand) string {
	path := []string{"/quota", "/quota/inner", "/unlimited"}[rng.IntN(3)]
	for range 1 + rng.IntN(3)/2 {
		path += "/" + string(rune('a'+rng.IntN(4)))
	}
	return path
}

func (q quotas) change(ctx context.Context, rng *rand.Rand, c *client.Client) error {
	a, b := q.path(rng), q.path(rng)
	switch rng.IntN(10) {
	case 0, 1:
		return c.WriteFile(ctx, a, make([]byte, rng.IntN(4*dfs.InlineMax)), 0o666)
	case 2:
		return c.MkdirAll(ctx, a, 0o777)
	case 3, 4:
		return c.Rename(ctx, a, b)
	case 5, 6:
		return c.Link(ctx, a, b)
	case 7:
		return c.SetReplication(ctx, a, 3+rng.IntN(2))
	case 8:
		var batch client.Batch
		batch.WriteFile(a+"/a", []byte("moved"), 0o666)
		batch.Rename(a, b)
		return c.Commit(ctx, &batch)
	}
	return c.RemoveAll(ctx, a)
}

// expect fails the test unless a random change may end with err, and reports whether it is nil.
func (quotas) expect(s *sim, err error) bool {
	if errors.Is(err, client.ErrQuota) {
		s.trace.note("a quota refuses a change")
	}
	if !slices.ContainsFunc([]error{
		client.ErrQuota, client.ErrNotExist, client.ErrExist, client.ErrNotDir, client.ErrIsDir, client.ErrNotEmpty, client.ErrInvalid,
		client.ErrNotPermitted, client.ErrStaleInode, client.ErrUnknownSession, client.ErrFileTooLarge,
	}, func(target error) bool { return errors.Is(err, target) }) {
		s.must(err)
	}
	return err == nil
}

// check verifies the limits on names. No client may exceed them, because none gets a delegation so
// close to a limit.
func (quotas) check(ctx context.Context, s *sim, c *client.Client) {
	all, err := c.Admin().Quotas(ctx)
	s.must(err)
	if len(all) != len(simQuotas) || slices.ContainsFunc(all, func(q client.Quota) bool { return q.Names > q.NameLimit }) {
		s.t.Errorf("seed %d: the quotas are %+v", s.seed, all)
	}
}
