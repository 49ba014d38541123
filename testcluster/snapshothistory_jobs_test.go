package testcluster

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master"
)

// The leader's other jobs finish while there is history.

const jobsEvery, jobsKeep = time.Minute, 5

// withHistory runs a test while history has /d/removed, and an earlier state of /d/changed. past is
// the path of that history's /d.
func withHistory(t *testing.T, servers int, test func(ctx context.Context, t *testing.T, cl *Cluster, c *client.Client, past string)) {
	suite.Long(t)
	cfg := Config{Chunkservers: servers, Master: func(c *master.Config) { c.MinCodedBytes = simMinCoded }}
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		c := cl.dial(ctx, t)
		check(t, c.Mkdir(ctx, "/d", 0o777))
		for _, name := range []string{"/d/same", "/d/removed", "/d/changed"} {
			write(ctx, t, c, name, pattern(dfs.MiB, 1), true)
		}
		check(t, c.Admin().ScheduleHistory(ctx, "/", jobsEvery, jobsKeep))
		time.Sleep(5 * time.Second)
		past := "/d/.snapshot/" + historyOf(ctx, t, c, "/d")[0].Name
		write(ctx, t, c, "/d/changed", pattern(dfs.MiB, 2), true)
		check(t, c.Remove(ctx, "/d/removed"))
		test(ctx, t, cl, c, past)
	})
}

func firstChunk(ctx context.Context, t *testing.T, c *client.Client, path string) client.ChunkInfo {
	t.Helper()
	chunks, err := c.Admin().Chunks(ctx, path)
	check(t, err)
	return chunks[0]
}

func TestDrainWithHistory(t *testing.T) {
	withHistory(t, 4, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client, past string) {
		server := firstChunk(ctx, t, c, past+"/removed").Replicas[0].Server
		check(t, second(c.Admin().DrainChunkserver(ctx, server, client.DrainOptions{})))
		time.Sleep(2 * jobsEvery)
		for _, name := range []string{"/same", "/removed", "/changed"} {
			if k := firstChunk(ctx, t, c, past+name); slices.ContainsFunc(k.Replicas, func(r client.ReplicaInfo) bool { return r.Server == server }) {
				t.Errorf("the drained server still has %s", describe(name, k))
			}
			wantContent(ctx, t, c, past+name, pattern(dfs.MiB, 1))
		}
	})
}

// History keeps its replicas until it ends, because a file's owner must not weaken it.
func TestSetrepWithHistory(t *testing.T) {
	withHistory(t, 4, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client, _ string) {
		want := func(path string, replicas int) {
			t.Helper()
			if k := firstChunk(ctx, t, c, path); len(k.Replicas) != replicas {
				t.Errorf("want %d replicas: %s", replicas, describe(path, k))
			}
		}
		check(t, errors.Join(c.SetReplication(ctx, "/d/same", 2), c.SetReplication(ctx, "/d/changed", 4)))
		time.Sleep(jobsEvery)
		want("/d/changed", 4)
		want("/d/same", 3)
		time.Sleep((jobsKeep + 1) * jobsEvery)
		want("/d/same", 2)
	})
}

// An overwritten file is coded once history has lost its earlier state.
func TestPolicyWithHistory(t *testing.T) {
	withHistory(t, 7, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client, past string) {
		check(t, c.Admin().SetPolicy(ctx, "/d", client.Policy{Code: client.Code{Data: 4, Parity: 2}}))
		time.Sleep(jobsEvery)
		check(t, awaitPolicies(ctx, c, jobsEvery))
		if k := firstChunk(ctx, t, c, "/d/same"); !k.Coded() {
			t.Errorf("history keeps %s from being coded", describe("/d/same", k))
		}
		wantContent(ctx, t, c, past+"/changed", pattern(dfs.MiB, 1))
		time.Sleep((jobsKeep + 1) * jobsEvery)
		check(t, awaitPolicies(ctx, c, time.Hour))
		if k := firstChunk(ctx, t, c, "/d/changed"); !k.Coded() {
			t.Errorf("after the end of its history, there is %s", describe("/d/changed", k))
		}
	})
}

func TestExpiryWithHistory(t *testing.T) {
	withHistory(t, 3, func(ctx context.Context, t *testing.T, _ *Cluster, c *client.Client, past string) {
		check(t, c.Admin().SetExpiry(ctx, "/d", []client.ExpiryClause{{Age: jobsEvery}}, client.ExpiryOptions{TrashUser: "root"}))
		time.Sleep(3 * jobsEvery)
		wantErr(t, "the expired file", second(c.Stat(ctx, "/d/same")), client.ErrNotExist)
		wantContent(ctx, t, c, past+"/same", pattern(dfs.MiB, 1))
		time.Sleep((jobsKeep + 1) * jobsEvery)
		if r := clusterReport(ctx, t, c); r.Totals.Chunks != 0 || r.ExpiryRulesStopped != 0 {
			t.Errorf("after the end of history: %+v, %+v", r.Totals, r.StoppedExpiryRules)
		}
	})
}

func TestMirrorWithHistory(t *testing.T) {
	withCopy(t, func(ctx context.Context, p *provisioned, run *client.Client, m client.Mirror) {
		p.must(p.admin.Admin().ScheduleHistory(ctx, "/", time.Second, 100))
		for round := range client.Index(2) {
			m = p.stepped(run.Admin().OpenMirrorRound(ctx, m, round+1, time.Now()))
			p.must(run.WriteFile(ctx, "/copy/f", pattern(dfs.MiB, uint64(round)), 0o644))
			time.Sleep(3 * time.Second)
			m = p.stepped(run.Admin().FinishMirrorRound(ctx, m))
		}
		p.stepped(p.admin.Admin().PromoteMirror(ctx, m))
		p.must(p.admin.Remove(ctx, "/copy/f"))
		if v, _, err := p.admin.Undelete(ctx, "/copy/f", time.Time{}, client.RestoreOptions{}); err != nil {
			t.Errorf("%+v: %v", v, err)
		}
	})
}
