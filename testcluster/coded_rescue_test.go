package testcluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/internal/suite"
)

// A stripe from the time of one rack stayed as it was when the racks got names, and its status was
// "done".
func TestStripesSpreadOverNewRacks(t *testing.T) {
	suite.Long(t)
	racks := make([]string, 9)
	cfg := Config{Chunkservers: len(racks), Chunkserver: func(i int, c *chunkserver.Config) { c.Rack = racks[i] }}
	withCodedCluster(t, cfg, func(w *codedCluster) {
		f := w.create(codedLength)
		w.setPolicy(f)
		w.awaitCoded(f)
		l := w.layout(f)
		for i, server := range slices.Concat(l.servers, w.outside(l)) { // two racks have all fragments
			racks[server] = fmt.Sprint("rack", i/3)
			w.cl.kills(w.ctx, w.t, server)
			w.cl.starts(w.ctx, w.t, server)
		}
		w.await("two fragments in each rack", func() error {
			counts := map[string]int{}
			for _, server := range w.layout(f).servers {
				if counts[racks[server]]++; counts[racks[server]] > 2 {
					return errors.New(racks[server] + " has more")
				}
			}
			return nil
		})
		trees, err := w.c.Admin().PolicyStatus(w.ctx, f.dir)
		if w.must(err); len(trees[0].Reasons) != 1 || trees[0].Reasons[0].Name != "code-racks" {
			w.t.Errorf("the status does not say that fewer racks may fail: %+v", trees)
		}
		w.verify(f.path, f.want)
	})
}

// The only whole copy of a chunk was kept, but never used.
func TestFormerReplicaRescuesStripe(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		f := w.create(codedLength)
		away := w.layout(f).servers[2]
		w.cl.kills(w.ctx, w.t, away)
		w.awaitGone(f, away)
		w.code(f)
		w.cl.kills(w.ctx, w.t, w.layout(f).pick(0, 1, 2)...)
		time.Sleep(2 * codedDeadAfter)
		w.cl.starts(w.ctx, w.t, away)
		w.await("three replicas", func() error {
			if l := w.layout(f); l.GetStripe() != nil || len(l.servers) != 3 {
				return fmt.Errorf("the chunk is on %v", l.servers)
			}
			return nil
		})
		w.verify(f.path, f.want)
		w.must(w.overwrite(f, 100))
		w.verify(f.path, f.want)
	})
}

// A former replica that has missed an overwrite has the length of the stripe, but other bytes.
func TestStaleReplicaRescuesNothing(t *testing.T) {
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		f := w.create(codedLength)
		stale := w.layout(f).servers[2]
		w.cl.kills(w.ctx, w.t, stale)
		w.awaitGone(f, stale)
		w.must(w.overwrite(f, 100))
		w.code(f)
		lost := w.layout(f).pick(0, 1, 2)
		w.cl.kills(w.ctx, w.t, lost...)
		time.Sleep(2 * codedDeadAfter)
		w.cl.starts(w.ctx, w.t, stale)
		time.Sleep(time.Minute) // the leader examines the replica
		w.cl.starts(w.ctx, w.t, lost...)
		time.Sleep(codedDeadAfter)
		w.verify(f.path, f.want)
	})
}

// A write to a coded file failed at once during an outage for which a replicated file waits.
func TestWriteWaitsForFragmentServers(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		f := w.coded()
		away := w.layout(f).pick(0, 1, 2)
		w.cl.kills(w.ctx, w.t, away...)
		written := make(chan error)
		go func() { written <- w.overwrite(f, 0) }()
		time.Sleep(codedDeadAfter / 2)
		w.cl.starts(w.ctx, w.t, away...)
		w.must(<-written)
		w.verify(f.path, f.want)
	})
}

// A file without a policy kept its code when it was to survive more losses.
func TestHigherReplicationDecodes(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		f := w.coded()
		w.must(w.c.SetReplication(w.ctx, f.path, 5))
		w.await("five replicas", func() error {
			if l := w.layout(f); l.GetStripe() != nil || len(l.servers) != 5 {
				return fmt.Errorf("the chunk is on %v", l.servers)
			}
			return nil
		})
	})
}

// A new code turned a whole tree into replicas while a server that it needed was away.
func TestNewCodeWaitsForItsServers(t *testing.T) {
	suite.Long(t)
	withCodedCluster(t, Config{}, func(w *codedCluster) {
		f := w.coded()
		before := w.layout(f)
		w.cl.kills(w.ctx, w.t, w.outside(before)...)
		time.Sleep(codedDeadAfter / 3)
		w.policy.Code.Data++
		w.setPolicy(f)
		time.Sleep(codedDeadAfter / 3)
		if now := w.layout(f); now.log != before.log {
			w.t.Errorf("the chunk has lost its stripe, and is on %v", now.servers)
		}
	})
}
