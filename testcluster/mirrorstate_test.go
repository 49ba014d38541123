package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// These tests take the steps of a mirror by hand, on one cluster.

// withCopy runs f on a cluster with the empty copy /copy. run is a second administrator.
func withCopy(t *testing.T, f func(ctx context.Context, p *provisioned, run *client.Client, m client.Mirror)) {
	inMemory(t, Config{Chunkservers: 3, Certificates: true}, func(ctx context.Context, t *testing.T, c *Cluster) {
		p := &provisioned{guarded: &guarded{Cluster: c, t: t}, host: c.network(ClientHost(0))}
		run := p.dial(p.Login(auth.Admin, "run", auth.Users{}))
		p.host = c.network(ClientHost(1))
		p.admin = p.dial(p.Login(auth.Admin, "admin", auth.Users{}))
		p.must(p.admin.MkdirAll(ctx, "/copy", 0o777))
		m, err := p.admin.Admin().AddMirror(ctx, "/copy", client.AddMirrorOptions{MaxLag: time.Minute})
		p.must(err)
		f(ctx, p, run, m)
	})
}

func (p *provisioned) stepped(m client.Mirror, err error) client.Mirror {
	p.t.Helper()
	p.must(err)
	return m
}

func TestFrozenRunWritesNothing(t *testing.T) {
	for _, end := range []string{"another round", "a promotion", "a removal", "a promotion and the session's end"} {
		t.Run(end, func(t *testing.T) {
			withCopy(t, func(ctx context.Context, p *provisioned, run *client.Client, m client.Mirror) {
				m = p.stepped(run.Admin().OpenMirrorRound(ctx, m, 1, time.Now()))
				m = p.stepped(run.Admin().FinishMirrorRound(ctx, m))
				m = p.stepped(run.Admin().OpenMirrorRound(ctx, m, 2, time.Now()))
				f, err := run.Create(ctx, "/copy/f", 0o644)
				p.must(err)
				want := pattern(20_000, 1)
				_, err = f.WriteAt(want, 0)
				p.must(errors.Join(err, f.Sync(ctx)))
				switch a := p.admin.Admin(); end {
				case "another round":
					p.stepped(a.OpenMirrorRound(ctx, m, 3, time.Now()))
				case "a removal":
					p.stepped(a.RemoveMirror(ctx, "/copy"))
				default:
					p.stepped(a.PromoteMirror(ctx, p.stepped(a.OpenMirrorRound(ctx, m, 0, time.Now()))))
				}
				if end == "a promotion and the session's end" {
					p.Net.Cut(MasterHost, ClientHost(0))
					time.Sleep(2 * time.Minute)
					p.Net.Heal(MasterHost, ClientHost(0))
				}
				for range 3 {
					if _, err = f.WriteAt([]byte("late"), 0); errors.Join(err, f.Sync(ctx)) == nil {
						p.t.Error("a late write succeeds")
					}
					p.refused("a late removal", run.Remove(ctx, "/copy/f"), dfserr.ErrReadOnly)
				}
				_ = f.Close()
				if got, err := p.admin.ReadFile(ctx, "/copy/f"); err != nil || !bytes.Equal(got, want) {
					p.t.Errorf("the file has changed, or %v", err)
				}
			})
		})
	}
}

func TestLeadersJobsInACopy(t *testing.T) {
	withCopy(t, func(ctx context.Context, p *provisioned, run *client.Client, m client.Mirror) {
		a := p.admin.Admin()
		check := func(when, want string) {
			r, err := a.ClusterReport(ctx)
			p.must(err)
			_, err = p.admin.Stat(ctx, "/copy/d/.snapshot/f")
			p.must(err)
			got := fmt.Sprintf("snapshots %d, lagging %d, findings %d", r.Snapshots.Snapshots, r.Mirrors.Lagging, r.ExpiryRulesStopped+r.Snapshots.FailingRules)
			if got != want {
				p.t.Errorf("%s: %s, want %s", when, got, want)
			}
		}
		m = p.stepped(run.Admin().OpenMirrorRound(ctx, m, 1, time.Now()))
		p.must(run.MkdirAll(ctx, "/copy/d/.snapshot", 0o755))
		p.must(run.WriteFile(ctx, "/copy/d/.snapshot/f", nil, 0o644))
		p.must(run.WriteFile(ctx, "/copy/f", nil, 0o644))
		for _, dir := range []string{"/", "/copy/d"} {
			p.must(a.SetExpiry(ctx, dir, []client.ExpiryClause{{Age: time.Minute}}, client.ExpiryOptions{TrashUser: "root"}))
		}
		time.Sleep(2 * time.Minute)
		check("in the first round", "snapshots 0, lagging 1, findings 0")
		m = p.stepped(run.Admin().FinishMirrorRound(ctx, m))
		m = p.stepped(run.Admin().OpenMirrorRound(ctx, m, 2, time.Now()))
		check("in the second round", "snapshots 3, lagging 1, findings 0")
		m = p.stepped(run.Admin().FinishMirrorRound(ctx, m))
		check("after it", "snapshots 3, lagging 0, findings 0")
		p.stepped(a.PromoteMirror(ctx, m))
		time.Sleep(30 * time.Second)
		check("after the promotion", "snapshots 3, lagging 0, findings 1")
		p.must(p.admin.Remove(ctx, "/copy/f"))
	})
}

func TestMirrorLogin(t *testing.T) {
	withCopy(t, func(ctx context.Context, p *provisioned, _ *client.Client, _ client.Mirror) {
		p.must(p.admin.MkdirAll(ctx, "/source/sub", 0o777))
		p.must(p.admin.Admin().AllowSnapshots(ctx, "/source/sub", true))
		login := func(name string, mirror bool) *client.Client {
			users := &client.Users{Path: "/source", ReadOnly: true}
			c, _ := p.logIn(p.token(p.admin, client.TokenOptions{Role: "client", Name: name, Life: time.Hour, Joins: 1, Users: users, Mirror: mirror}), "")
			return c
		}
		take := func(c *client.Client, dir, name string) error {
			_, err := c.CreateSnapshot(ctx, dir, name)
			return err
		}
		dr := login("dr", true)
		p.stepped(p.admin.Admin().DemoteMirror(ctx, "/source"))
		p.stepped(dr.Admin().Mirror(ctx, "/source"))
		p.refused("a reader", take(login("reader", false), "/source", "x"), dfserr.ErrReadOnly)
		p.refused("a user", take(dr.As(ann), "/source", "x"), dfserr.ErrNotPermitted)
		p.refused("another directory", take(dr, "/source/sub", "x"), dfserr.ErrNotPermitted)
		p.must(errors.Join(take(dr, "/source", "a"), take(dr, "/source", "b"), take(login("dr2", true), "/source", "theirs")))
		p.refused("a third", take(dr, "/source", "c"), dfserr.ErrTooBig)
		p.refused("another's", dr.DeleteSnapshot(ctx, "/source", "theirs"), dfserr.ErrNotPermitted)
		p.refused("renaming", dr.RenameSnapshot(ctx, "/source", "a", "x"), dfserr.ErrReadOnly)
		p.must(errors.Join(dr.DeleteSnapshot(ctx, "/source", "a"), take(dr, "/source", "c")))
	})
}

// One client closes new files under delegations, and another syncs appends to an open file.
func TestDemotionLosesNoWrite(t *testing.T) {
	withAsyncClose(t, 3, func(w *homeCluster) {
		admin, err := w.cl.Client(w.ctx, "admin")
		w.must(err)
		defer admin.Close()
		admin = admin.As(client.Caller{})
		w.links(func(cs string) { w.cl.Net.SetDelay(w.hostA, cs, 3*time.Millisecond) })
		data := pattern(5000, 3)
		for i := range suite.Scale(t, 3, 20) {
			name := fmt.Sprint("switch", i)
			top, dir := "/home/"+name, w.mkdir(w.a, w.mkdir(w.a, w.home, name), "deep")
			log, err := admin.Create(w.ctx, top+"/log", 0o644)
			w.must(err)
			closed, synced := 0, 0
			var load sync.WaitGroup
			load.Go(func() {
				for ; ; closed++ {
					f, _, err := w.a.CreateFile(w.ctx, nobody, dir, fmt.Append(nil, closed), 0o644, true, false)
					if err != nil {
						return
					}
					_, err = f.LowLevel().WriteBackAt(data, 0)
					if errors.Join(err, f.LowLevel().RecordAsync(w.ctx, time.Now), f.LowLevel().CloseAsync(w.ctx, time.Now, func() {})) != nil {
						return
					}
					time.Sleep(2 * time.Millisecond)
				}
			})
			load.Go(func() {
				defer log.Close()
				for ; ; synced += len(data) {
					_, err := log.WriteAt(data, int64(synced))
					if err = errors.Join(err, log.Sync(w.ctx)); err != nil {
						if !errors.Is(err, dfserr.ErrReadOnly) {
							w.t.Errorf("the writer gets %v", err)
						}
						return
					}
					time.Sleep(20 * time.Millisecond)
				}
			})
			time.Sleep(time.Duration(10+i) * time.Millisecond)
			_, err = admin.Admin().DemoteMirror(w.ctx, top)
			w.must(err)
			load.Wait()
			_, err = admin.CreateSnapshot(w.ctx, top, "last")
			w.must(err)
			for n := range closed {
				if got, err := admin.ReadFile(w.ctx, fmt.Sprint(top, "/.snapshot/last/deep/", n)); !bytes.Equal(got, data) {
					w.t.Fatalf("closed file %d of %d is lost: %v", n, closed, err)
				}
			}
			if got, err := admin.ReadFile(w.ctx, top+"/.snapshot/last/log"); len(got) < synced || closed == 0 {
				w.t.Fatalf("the log has %d of %d bytes after %d files: %v", len(got), synced, closed, err)
			}
		}
	})
}

// A disconnected client has a closed file, or a write, that the cluster has not seen.
func TestDemotionFailsWhileAClientIsSilent(t *testing.T) {
	for _, what := range []string{"a closed file", "a write", "no return"} {
		t.Run(what, func(t *testing.T) {
			withAsyncClose(t, 1, func(w *homeCluster) {
				admin, err := w.cl.Client(w.ctx, "admin")
				w.must(err)
				defer admin.Close()
				demote := func() error {
					_, err := admin.As(client.Caller{}).Admin().DemoteMirror(w.ctx, "/")
					return err
				}
				disconnect := func() {
					w.cl.Net.Cut(MasterHost, w.hostA)
					w.links(func(cs string) { w.cl.Net.Cut(cs, w.hostA) })
				}
				want := pattern(5000, 3)
				if what == "a write" {
					f := w.file(w.home, "f")
					defer f.Close()
					_, err = admin.Stat(w.ctx, "/home") // this ends the directory's delegation
					w.must(err)
					_, err = f.LowLevel().WriteBackAt(want, 0)
					w.must(errors.Join(err, f.Sync(w.ctx)))
					disconnect()
					want = bytes.Repeat([]byte{7}, len(want))
					w.fill(f, 7, 0, len(want))
				} else {
					disconnect()
					w.closeNew("f", len(want))
				}
				if err := demote(); !errors.Is(err, dfserr.ErrInUse) {
					t.Errorf("the demotion returns %v", err)
				}
				if what == "no return" {
					time.Sleep(time.Minute)
					w.must(demote())
					return
				}
				w.cl.Net.Heal(MasterHost, w.hostA)
				w.heal()
				time.Sleep(5 * time.Second)
				w.must(demote())
				if got, err := admin.ReadFile(w.ctx, "/home/f"); !bytes.Equal(got, want) {
					t.Errorf("the data is lost: %v", err)
				}
			})
		})
	}
}

// An overwrite needs no command, so only the lease can refuse it.
func TestDemotionStopsOpenFiles(t *testing.T) {
	withCopy(t, func(ctx context.Context, p *provisioned, writer *client.Client, _ client.Mirror) {
		p.must(writer.MkdirAll(ctx, "/source", 0o777))
		f, err := writer.Create(ctx, "/source/f", 0o644)
		p.must(err)
		defer f.Close()
		want := pattern(20_000, 1)
		_, err = f.WriteAt(want, 0)
		p.must(errors.Join(err, f.Sync(ctx)))
		m := p.stepped(p.admin.Admin().DemoteMirror(ctx, "/source"))
		_, err = f.WriteAt([]byte("late"), 0)
		p.refused("a late write", errors.Join(err, f.Sync(ctx)), dfserr.ErrReadOnly)
		if got, err := p.admin.ReadFile(ctx, "/source/f"); err != nil || !bytes.Equal(got, want) {
			p.t.Errorf("the file has changed, or %v", err)
		}
		p.stepped(p.admin.Admin().PromoteMirror(ctx, m))
		p.must(p.admin.WriteFile(ctx, "/source/f", want, 0o644))
	})
}
