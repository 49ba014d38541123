package testcluster

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/master"
)

func reportWhen(ctx context.Context, t *testing.T, c *client.Client, what string, holds func(*client.ClusterReport) bool) (r *client.ClusterReport) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("the last report: %+v", r)
		}
	}()
	eventually(t, 3*time.Minute, what, func() bool {
		var err error
		r, err = c.Admin().ClusterReport(ctx)
		return err == nil && holds(r)
	})
	return r
}

// TestFigures follows the report through what a cluster meets: load, a refusal, a restart of the
// master, a new day, and a chunkserver's death.
func TestFigures(t *testing.T) {
	const size = dfs.MiB
	var ahead atomic.Int64 // of all clocks
	cfg := Config{Certificates: true, Master: func(c *master.Config) {
		c.DeadAfter = 10 * time.Second
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	}, Chunkserver: func(_ int, c *chunkserver.Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	}}
	inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		data := pattern(size, 1)
		mustWriteFile(ctx, t, c, "/large", data)
		mustWriteFile(ctx, t, c, "/inline", data[:100])
		wantContent(ctx, t, c, "/large", data)
		small := appendAll(ctx, t, c, "/log")
		small.stop()
		written := int64(size + len(small.written))
		if _, err := c.Admin().Rebalance(ctx, client.RebalanceOptions{DryRun: true}); !errors.Is(err, fs.ErrPermission) {
			t.Fatalf("a client rebalances: %v", err)
		}

		var read, primary, stored int64
		for _, s := range cl.servers {
			f := s.Figures()
			read, primary, stored = read+f.Read, primary+f.Written, stored+f.Stored
		}
		if read != size || primary != written || stored != 3*written {
			t.Errorf("read %d of %d; %d were written, to primaries %d, to replicas %d", read, size, written, primary, stored)
		}
		if n := cl.masters[0].running.Counts().Written; n != 100 {
			t.Errorf("%d bytes were written into inodes", n)
		}

		r := reportWhen(ctx, t, c, "the load", func(r *client.ClusterReport) bool {
			sum := 0.0
			for _, s := range r.Servers {
				sum += s.Load.Written
			}
			return r.Load.Read > 0 && r.Load.SmallWrite.P99 > 0 && math.Abs(sum/r.Load.Written-3) < 0.1
		})
		l := r.Load
		if len(l.Clients) == 0 || l.Clients[0].Read != l.Read || l.Clients[0].Written != l.Written || l.Clients[0].Name != "client/machine" || l.Looks == 0 || l.Changes == 0 {
			t.Errorf("load: %+v", l)
		}
		if len(l.Refused) != 1 || l.Refused[0].Reason != "no_access" || l.Refused[0].Total != 1 {
			t.Errorf("refused: %+v", l.Refused)
		}
		if s := r.Servers[0]; len(r.Disks[s.Server]) != 1 || r.Disks[s.Server][0].Capacity != s.Capacity || !s.CertificateEnds.After(time.Now()) {
			t.Errorf("a chunkserver: %+v", s)
		}

		first := reportWhen(ctx, t, c, "the first day", func(r *client.ClusterReport) bool { return len(r.UsedByDay) == 1 })
		if l := first.Load; l.Read != 0 || l.Written != 0 || l.SmallWrite != (client.Times{}) || first.UsedByDay[0].Used < 3*written {
			t.Errorf("at rest: %+v, used: %+v", l, first.UsedByDay)
		}
		if err := errors.Join(cl.KillMaster(ctx), cl.StartMaster(ctx)); err != nil {
			t.Fatal(err)
		}
		mustWriteFile(ctx, t, c, "/more", data)
		ahead.Store(int64(24 * time.Hour))
		r = reportWhen(ctx, t, c, "the second day", func(r *client.ClusterReport) bool { return len(r.UsedByDay) == 2 })
		if g, ok := r.Growth(); !ok || math.Abs(float64(g.PerDay)/size-3) > 0.2 || g.FullIn <= 0 || r.UsedByDay[0] != first.UsedByDay[0] {
			t.Errorf("growth: %+v, %v, of %+v", g, ok, r.UsedByDay)
		}

		// With two dead there is nowhere to copy to, so that what is left stays to be seen.
		cl.kills(ctx, t, 0)
		cl.kills(ctx, t, 1)
		r = reportWhen(ctx, t, c, "their death", func(r *client.ClusterReport) bool {
			return r.RepairsScanned && r.RepairsRunning == 0 && r.Moves.Repair == written+size
		})
		if i := slices.IndexFunc(r.Servers, func(s client.ServerReport) bool { return (s.State == "live") != (s.Load != nil) }); i >= 0 {
			t.Errorf("the load of %+v", r.Servers[i])
		}
		ahead.Add(int64(24 * time.Hour))
		time.Sleep(time.Minute) // of the bubble
		reportWhen(ctx, t, c, "no third day while replicas lack", func(r *client.ClusterReport) bool { return len(r.UsedByDay) == 2 })
		ahead.Add(int64(time.Until(time.Now().Truncate(24 * time.Hour).Add(23 * time.Hour))))
		reportWhen(ctx, t, c, "the third day at its end", func(r *client.ClusterReport) bool { return len(r.UsedByDay) == 3 })
		// Server 0 may return with a current replica of each older chunk. It needs a copy of this
		// one.
		mustWriteFile(ctx, t, c, "/late", data)
		cl.starts(ctx, t, 0)
		reportWhen(ctx, t, c, "the copy", func(r *client.ClusterReport) bool { return r.Load.Copied > 0 })
		r = reportWhen(ctx, t, c, "the repair", func(r *client.ClusterReport) bool { return r.RepairsScanned && r.Moves.Repair == 0 })
		if n := cl.masters[0].running.Counts().Repaired; n == 0 || len(r.Moves.Copies) > 0 {
			t.Errorf("%d bytes were repaired: %+v", n, r.Moves)
		}
	})
}

// TestFiguresOfANewLeader: it never says that all chunks can be read while it does not know.
func TestFiguresOfANewLeader(t *testing.T) {
	inMemory(t, Config{Chunkservers: 3}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		check(t, cl.dial(ctx, t).WriteFile(ctx, "/f", pattern(100_000, 1), 0o644))
		for i := range 3 {
			check(t, cl.KillChunkserver(ctx, i))
		}
		check(t, errors.Join(cl.KillMaster(ctx), cl.StartMaster(ctx)))
		for giveUp := time.Now().Add(20 * time.Minute); time.Now().Before(giveUp); time.Sleep(time.Second) {
			if f, err := cl.masters[0].running.Figures(); err == nil && f.Counted {
				if f.Missing+f.Waiting != 1 {
					t.Errorf("%+v", f)
				}
				return
			}
		}
		t.Error("the chunks are never counted")
	})
}
