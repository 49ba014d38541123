package testcluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs/chunkserver/store"
	"dfs/client"
)

// This file has the checks at the end of a run, when the faults are over.

// check verifies all files once the cluster is idle.
func (s *sim) check(ctx context.Context, c *client.Client) {
	defer s.recoverFailed()
	sets := map[string]cellSet{"/shared": s.cells, "/cut": s.cut}
	if s.policies != nil {
		sets[idleCells] = s.policies.cells
	}
	for path, set := range sets {
		for r, row := range set {
			for i, h := range row {
				if err := h.Check(); err != nil {
					s.t.Errorf("seed %d: %s: region %d cell %d: %v", s.seed, path, r, i, err)
				}
			}
		}
	}
	s.names.check(s)
	s.behind.check(s)
	s.home.check(s)
	s.programs.check(s)
	s.ext.check(ctx, s, c)
	f, err := c.Open(ctx, "/records")
	s.must(err)
	var whole []byte
	_, err = f.ReadRecords(ctx, 0, func(_ int64, data []byte) error {
		whole = append(whole, data...)
		return nil
	})
	s.must(err)
	s.must(f.Close())
	s.checkRecords("/records", whole, false)
	whole, err = c.ReadFile(ctx, "/appended")
	s.must(err)
	s.checkRecords("/appended", whole, true)
	s.waitHealed(ctx, c)
	if s.masters != nil {
		s.masters.check(ctx)
	}
	s.trees.check(ctx, s)
}

// waitHealed wants every chunk fully replicated again, in bounded time.
func (s *sim) waitHealed(ctx context.Context, c *client.Client) {
	deadline := time.Now().Add(10 * time.Minute)
	for {
		r, err := c.Admin().ClusterReport(ctx)
		s.must(err)
		if r.RepairsScanned && r.UnderReplicated == 0 && r.Missing == 0 && r.Corrupt == 0 && r.RepairsRunning == 0 {
			break
		}
		if time.Now().After(deadline) {
			s.t.Errorf("seed %d: not healed after 10 minutes: %+v", s.seed, r)
			return
		}
		time.Sleep(time.Second)
	}
	// Sessions that were lost may end as late as now, and the files they had open get their lengths
	// recorded: then replicas are out of date for a moment.
	for {
		bad := s.badReplicas(ctx, c)
		if len(bad) == 0 {
			return
		}
		if time.Now().After(deadline) {
			s.t.Errorf("seed %d: not healed after 10 minutes: %q", s.seed, bad)
			return
		}
		time.Sleep(time.Second)
	}
}

func (s *sim) badReplicas(ctx context.Context, c *client.Client) (bad []string) {
	for _, path := range []string{"/shared", "/cut", "/behind", "/records", "/appended", "/extended"} {
		chunks, err := c.Admin().Chunks(ctx, path)
		s.must(err)
		for _, k := range chunks {
			for _, r := range k.Replicas {
				if r.State != client.ReplicaValid && r.State != client.ReplicaUnwritten {
					bad = append(bad, fmt.Sprintf("%s chunk %s: the replica on %s is %s", path, k.Chunk, r.Server, r.State))
				}
			}
		}
	}
	return bad
}

// checkDerivedState compares the server index of every running master with its chunk records, and
// its directories' sums with a recount.
func (cl *Cluster) checkDerivedState(t *testing.T) {
	for i, m := range cl.masters {
		if m.running == nil || m.running.Err() != nil {
			continue
		}
		if err := errors.Join(m.running.CheckServerIndex(), m.running.CheckSums(), m.running.CheckSnapshots()); err != nil {
			t.Errorf("master %d: %v", i, err)
		}
	}
}

// checkLeftovers expects that the disks soon hold nothing that no file needs.
func (s *sim) checkLeftovers(ctx context.Context, admin *client.Client) {
	defer s.recoverFailed()
	a := s.audit(admin)
	a.restart = func() {
		s.t.Logf("seed %d: only chunk reports reveal the last strays", s.seed)
		for i := range s.cl.Chunkservers() {
			s.must(errors.Join(s.cl.KillChunkserver(ctx, i), s.cl.StartChunkserver(ctx, i)))
		}
	}
	s.must(a.awaitNoLeftovers(ctx, 20*time.Second, time.Minute, 2*time.Minute, 5*time.Minute))
}

// audit returns an audit of the cluster, without a model.
func (s *sim) audit(admin *client.Client) audit {
	return audit{admin: admin, rng: s.rng(1001), disks: s.cl.storeDisks}
}

// storeDisks returns the disk of each chunkserver.
func (cl *Cluster) storeDisks() (machines [][]store.Disk) {
	for i := range cl.Chunkservers() {
		machines = append(machines, []store.Disk{{Name: fmt.Sprint("disk-", i), FS: cl.Disk(i)}})
	}
	return machines
}
