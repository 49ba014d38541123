// Package deprecated tests that the SDK's deprecated calls behave as they did before they became
// forwards. It is apart from package compat, which the script keep compiles against earlier
// releases.
package deprecated

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/suite"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

// rig is an in-memory cluster in a bubble, with a client that acts as root.
type rig struct {
	*testing.T
	ctx     context.Context
	cluster *testcluster.Cluster
	c       *client.Client
}

func run(t *testing.T, cfg testcluster.Config, scenario func(r rig)) {
	cfg.Dir = t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		ctx := context.Background()
		cluster := must(testcluster.Start(ctx, cfg))
		defer cluster.Close()
		c := must(cluster.Client(ctx, "old"))
		defer c.Close()
		scenario(rig{t, ctx, cluster, c.As(client.Caller{})})
	})
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (r rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// done requires neither a refusal nor an error.
func (r rig) done(refusal string, err error) {
	r.Helper()
	if refusal != "" || err != nil {
		r.Fatalf("refusal %q, error %v", refusal, err)
	}
}

// refusedLike returns a check that an old call has the reason of a new call's error as its refusal,
// and no error.
func (r rig) refusedLike(now error) func(refusal string, err error) {
	return func(refusal string, err error) {
		r.Helper()
		want, ok := errors.AsType[*client.RefusedError](now)
		if !ok || !errors.Is(now, client.ErrRefused) || want.Reason == "" || refusal != want.Reason || err != nil {
			r.Errorf("refusal %q, error %v; the new call returns %v", refusal, err, now)
		}
	}
}

func (r rig) server(id client.ServerID) (s client.ServerReport, known bool) {
	for _, s := range must(r.c.ClusterReport(r.ctx)).Servers {
		if s.Server == id {
			return s, true
		}
	}
	return s, false
}

// write creates a file with one chunk, and returns that.
func (r rig) write(path string, replication int) client.ChunkInfo {
	r.Helper()
	f := must(r.c.CreateFile(r.ctx, path, os.O_WRONLY, 0o644, client.CreateOptions{Replication: replication}))
	must(f.Write(make([]byte, 10_000)))
	r.check(errors.Join(f.Sync(r.ctx), f.Close()))
	return must(r.c.Chunks(r.ctx, path))[0]
}

func TestDrainAndRebalance(t *testing.T) {
	run(t, testcluster.Config{Chunkservers: 4}, func(r rig) {
		id := r.write("/f", 3).Replicas[0].Server
		for _, step := range []struct {
			action   client.MoveAction
			replicas int64
			draining bool
		}{{client.MovePreview, 1, false}, {client.MoveBegin, 1, true}, {client.MoveCancel, 0, false}} {
			plan, refusal, err := r.c.DrainServer(r.ctx, id, step.action)
			r.done(refusal, err)
			if s, _ := r.server(id); plan.Replicas != step.replicas || s.Draining != step.draining {
				r.Errorf("action %d: plan %+v, draining: %v", step.action, plan, s.Draining)
			}
			if _, refusal, err := r.c.DrainServer(r.ctx, id+1000, step.action); refusal != "" || !errors.Is(err, client.ErrNotExist) {
				r.Errorf("action %d on an unknown server: %q, %v", step.action, refusal, err)
			}
		}

		r.write("/everywhere", 4)
		time.Sleep(time.Minute)
		want, now := r.c.Admin().DrainChunkserver(r.ctx, id, client.DrainOptions{DryRun: true})
		plan, refusal, err := r.c.DrainServer(r.ctx, id, client.MoveBegin)
		if r.refusedLike(now)(refusal, err); plan != want {
			r.Errorf("the refused plan is %+v, want %+v", plan, want)
		}

		balanced := must(r.c.Admin().Rebalance(r.ctx, client.RebalanceOptions{DryRun: true}))
		for action, want := range map[client.MoveAction]client.RebalancePlan{client.MovePreview: balanced, client.MoveBegin: balanced, client.MoveCancel: {}} {
			plan, fullest, emptiest, err := r.c.Rebalance(r.ctx, action)
			if got := (client.RebalancePlan{MovePlan: plan, FullestNow: fullest, EmptiestNow: emptiest}); got != want || err != nil {
				r.Errorf("rebalance, action %d: %+v, %v, want %+v", action, got, err, want)
			}
		}
	})
}

// A chunkserver dies with the only replica of a chunk, which first a file has, and then only a
// snapshot.
func TestAcceptingLoss(t *testing.T) {
	run(t, testcluster.Config{Chunkservers: 2}, func(r rig) {
		ctx, c, admin := r.ctx, r.c, r.c.Admin()
		r.check(c.Mkdir(ctx, "/d", 0o755))
		chunk := r.write("/d/f", 1)
		holder := chunk.Replicas[0]
		must(c.CreateSnapshot(ctx, "/d", "s"))
		live := admin.RemoveChunkserver(ctx, holder.Server, client.RemoveChunkserverOptions{})
		r.refusedLike(live)(c.ForgetServer(ctx, holder.Server))
		r.refusedLike(live)(c.MayForgetServer(ctx, holder.Server))

		for i := range 2 {
			if strings.HasPrefix(holder.Addr, testcluster.ChunkserverHost(i)+":") {
				r.check(r.cluster.KillChunkserver(ctx, i))
			}
		}
		time.Sleep(12 * time.Minute) // until it counts as dead
		outcomes, now := admin.RevertFile(ctx, "/d/f", client.RevertOptions{DryRun: true})
		for _, plan := range []bool{true, false} {
			all, err := c.Revert(ctx, "/d/f", plan)
			if len(all) != 1 || !slices.Equal(all, outcomes) {
				r.Fatalf("revert: %+v, %v, want %+v", all, err, outcomes)
			}
			r.refusedLike(now)(all[0].Refusal, err)
		}
		if _, err := c.Revert(ctx, "/missing", true); !os.IsNotExist(err) {
			r.Errorf("revert of a missing file: %v", err)
		}
		_, now = admin.GiveUpChunk(ctx, chunk.Chunk, client.GiveUpOptions{DryRun: true})
		_, refusal, err := c.GiveUp(ctx, chunk.Chunk, false)
		r.refusedLike(now)(refusal, err)

		r.check(c.Remove(ctx, "/d/f"))
		time.Sleep(time.Minute)
		for _, plan := range []bool{true, false} {
			awaited, refusal, err := c.GiveUp(ctx, chunk.Chunk, plan)
			r.done(refusal, err)
			totals := must(c.FsckWith(ctx, "/", client.FsckOptions{IncludeSnapshots: true}, func(client.Finding) error { return nil }))
			if len(awaited) != 1 || (totals.MissingChunks == 1) != plan {
				r.Errorf("give up with plan %v: awaited %+v, %d missing chunks", plan, awaited, totals.MissingChunks)
			}
		}

		r.done(c.MayForgetServer(ctx, holder.Server))
		if _, known := r.server(holder.Server); !known {
			r.Error("the dry run has removed the server")
		}
		r.done(c.ForgetServer(ctx, holder.Server))
		if _, known := r.server(holder.Server); known {
			r.Error("the server is still known")
		}
	})
}

func TestMastersAndSettings(t *testing.T) {
	run(t, testcluster.Config{Chunkservers: 1, MasterCount: 3}, func(r rig) {
		ctx, c, admin := r.ctx, r.c, r.c.Admin()
		invalid := map[string]string{"trash_interval": "soon"}
		r.refusedLike(admin.SetSettings(ctx, invalid))(c.SetSettings(ctx, invalid))
		r.done(c.SetSettings(ctx, map[string]string{"trash_interval": "1h"}))
		if got := must(c.TrashInterval(ctx)); got != time.Hour {
			r.Errorf("the trash interval is %v", got)
		}

		r.refusedLike(admin.TransferLeadership(ctx, "nobody"))(c.HandOver(ctx, "nobody"))
		r.refusedLike(admin.RemoveMaster(ctx, "nobody", client.RemoveMasterOptions{}))(c.RemoveMaster(ctx, "nobody"))
		time.Sleep(time.Minute)
		all := must(c.ListMasters(ctx))
		leads := slices.IndexFunc(all, func(m client.MasterInfo) bool { return m.Leads })
		next, third := all[(leads+1)%3].Addr, all[(leads+2)%3].Addr
		r.done(c.HandOver(ctx, next))
		time.Sleep(time.Minute)
		if !must(c.ProbeMaster(ctx, next)) {
			r.Errorf("%s does not lead", next)
		}
		r.refusedLike(admin.RemoveMaster(ctx, third, client.RemoveMasterOptions{Replace: true}))(c.ReplaceMaster(ctx, third))
		r.done(c.RemoveMaster(ctx, third))
		if left := must(c.ListMasters(ctx)); len(left) != 2 {
			r.Errorf("the masters are %+v", left)
		}
	})
}

func TestDryRunsOnDirectories(t *testing.T) {
	run(t, testcluster.Config{Chunkservers: 1}, func(r rig) {
		ctx, c := r.ctx, r.c
		r.check(c.Mkdir(ctx, "/d", 0o755))
		r.write("/d/f", 1)
		must(c.CreateSnapshot(ctx, "/d", "s"))
		time.Sleep(time.Minute)

		var due []string
		clause := client.ExpiryClause{Age: 30 * time.Second}
		r.check(c.PlanExpiry(ctx, "/d", []client.ExpiryClause{clause}, func(f client.ExpiringFile) bool { due = append(due, f.Path); return true }))
		if rules := must(c.ExpiryRules(ctx)); !slices.Equal(due, []string{"f"}) || len(rules) > 0 {
			r.Errorf("the dry run lists %q, and leaves the rules %+v", due, rules)
		}
		if err := c.SetExpiry(ctx, "/d", "root"); !errors.Is(err, client.ErrInvalid) {
			r.Errorf("a rule without clauses: %v", err)
		}
		clause.Age = time.Hour
		r.check(c.SetExpiry(ctx, "/d", "root", clause))
		if rule := must(c.Expiry(ctx, "/d")); !slices.Equal(rule.Clauses, []client.ExpiryClause{clause}) {
			r.Errorf("the rule is %+v", rule)
		}
		r.check(errors.Join(c.RemoveExpiry(ctx, "/d"), c.Remove(ctx, "/d/f")))

		time.Sleep(time.Minute)
		if freed := must(c.PlanDeleteSnapshot(ctx, "/d", "s")); freed < 10_000 {
			r.Errorf("deleting the snapshot would free %d bytes", freed)
		}
		must(c.Stat(ctx, "/d/.snapshot/s/f"))
	})
}

func TestTokensAndKeys(t *testing.T) {
	run(t, testcluster.Config{Chunkservers: 1, Certificates: true}, func(r rig) {
		ctx := r.ctx
		login := must(r.cluster.Login(auth.Admin, "ann", auth.Users{}))
		c := must(client.Dial(ctx, client.Config{
			Masters: r.cluster.Masters(), LoginDir: login, Network: r.cluster.Net.Host("127.0.2.1"), Caller: &client.Caller{},
		}))
		defer c.Close()
		must(c.MakeToken(ctx, "chunkserver", "", time.Hour, 2))
		must(c.MakeClientToken(ctx, "ws1", client.Users{First: 5, Last: 9}, 2*time.Hour))
		all := must(c.Tokens(ctx))
		if len(all) != 2 || all[0].Role != "chunkserver" || all[0].Left != 2 ||
			all[1].Role != "client" || all[1].Name != "ws1" || all[1].Left != 1 || all[1].Users.Last != 9 {
			r.Fatalf("the tokens are %+v", all)
		}

		key, _, err := c.As(client.Caller{UID: 1000, GID: 1000}).MakeKey(ctx, client.KeyOptions{Life: time.Hour})
		r.check(err)
		if own, all := must(c.Keys(ctx, false)), must(c.Keys(ctx, true)); len(own) != 0 || len(all) != 1 || all[0].ID != key.ID {
			r.Errorf("root has the keys %+v, and all users have %+v", own, all)
		}
	})
}

func TestCallsOfTheMount(t *testing.T) {
	caching := func(cfg *client.Config) { cfg.CacheNames = true }
	run(t, testcluster.Config{Chunkservers: 3, Client: caching}, func(r rig) {
		ctx := r.ctx
		f := must(r.c.CreateUnnamed(ctx, "/", 0o644))
		defer f.Close()
		before := f.Changes()
		must(f.WriteBehindAt(make([]byte, 10_000), 0))
		r.check(errors.Join(f.Land(ctx), f.MayChange(ctx)))
		if !f.Unrecorded() || f.Changes() == before || len(f.Unsynced()) != 1 {
			r.Errorf("after a write: unrecorded: %v, %d changes, unsynced chunks %v", f.Unrecorded(), f.Changes(), f.Unsynced())
		}
		at := time.Now().Add(time.Second)
		time.Sleep(2 * time.Second)
		r.check(errors.Join(f.Record(ctx, func() time.Time { return at }), f.SyncOwn(ctx)))
		if info := must(f.Info(ctx)); f.Unrecorded() || len(f.Unsynced()) > 0 || !info.ModTime().Equal(at) {
			r.Errorf("afterwards: unrecorded: %v, unsynced chunks %v, modified %v", f.Unrecorded(), f.Unsynced(), info.ModTime())
		}
		if r.check(r.c.Flush(ctx)); !r.c.Pending().None() {
			r.Errorf("%v is pending", r.c.Pending())
		}
	})
}
