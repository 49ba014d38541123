package csi

import (
	"context"
	"errors"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/rpc"
)

// restart replaces the controller with one that starts as the command does.
func (r *rig) restart(faults rpc.FaultFunc) {
	r.must(r.ctl.close())
	r.ctl = newController(hclog.NewNullLogger())
	connected := make(chan struct{})
	r.ctl.connect(func(ctx context.Context) (*store, error) { return openStore(ctx, r.config(r.loginDir, faults), "") },
		func(context.Context, *client.Client) { close(connected) })
	<-connected
}

// passSweep advances virtual time past the next sweep.
func passSweep() { time.Sleep(sweepInterval + 5*time.Second) }

// backdate makes it seem that the last work on each volume began that long ago.
func (r *rig) backdate(age time.Duration) {
	dir, then := path.Join(testRoot, volumesDir), time.Now().Add(-age)
	entries, err := r.admin.ReadDir(r.ctx, dir)
	r.must(err)
	for _, e := range entries {
		r.must(r.admin.Chtimes(r.ctx, path.Join(dir, e.Name()), then, then))
	}
}

func adopting(method string) bool { return method == "AdoptChunks" }

func TestSweepDiscardsAbandonedCopies(t *testing.T) {
	inMemory(t, func(r *rig) {
		a := r.id("a")
		r.do(create(volumeRequest("a", "")), create(volumeRequest("b", "")), create(volumeRequest("moved", "")))
		r.fill("a")
		r.fill("b")
		r.do(snapshot(r.id("b"), "s"))
		r.killAt(create(volumeRequest("clone", a)), adopting)
		r.killAt(create(volumeRequest("early", a)), func(method string) bool { return method == "CreateSnapshot" })
		r.killAt(create(volumeRequest("removed", a)), adopting)
		r.killAt(create(volumeRequest("restore", r.id("b", "s"))), adopting)
		r.do(remove(a))
		r.must(errors.Join(r.admin.RemoveAll(r.ctx, path.Dir(dataOf("removed"))), r.admin.Rename(r.ctx, dataOf("moved"), testRoot+"/aside")))
		r.backdate(25 * time.Hour)
		r.restart(nil)
		passSweep()
		r.expectLayout("after a restart", "b[data @s] moved[] @s")
		r.expectFilled("after a restart", "b")

		r.killAt(create(volumeRequest("later", r.id("b"))), adopting)
		before := r.layout()
		passSweep()
		r.expectLayout("while a successor may be copying", before)
		r.backdate(25 * time.Hour)
		passSweep()
		r.expectLayout("a day later", "b[data @s] moved[] @s")
		r.expectFilled("a day later", "b")
	})
}

func TestSweepSparesARecentAttempt(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		r.fill("a")
		clone := create(volumeRequest("clone", r.id("a")))
		r.killAt(clone, adopting)
		r.backdate(25 * time.Hour)
		r.killAt(clone, adopting)
		before := r.layout()
		r.restart(nil)
		passSweep()
		r.expectLayout("after a second attempt", before)
		r.backdate(23 * time.Hour)
		passSweep()
		r.expectLayout("within a day", before)
	})
}

func TestSweepSparesARunningCopy(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		r.fill("a")
		var h hook
		r.restart(h.fault)
		h.set(func(_ int64, method string) rpc.Fault {
			if adopting(method) {
				h.at.Store(nil)
				r.backdate(25 * time.Hour)
				time.Sleep(3 * time.Second)
			}
			return rpc.Fault{}
		})
		time.Sleep(sweepInterval - time.Second)
		r.do(create(volumeRequest("b", r.id("a"))))
		r.expectFilled("after a sweep", "b")
	})
}

func TestSweepSparesAnotherControllersCopy(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.do(create(volumeRequest("a", "")))
		r.fill("a")
		r.killAt(create(volumeRequest("clone", r.id("a"))), adopting)
		before := r.layout()
		r.backdate(abandonedAge - 3*sweepInterval/2)
		r.restart(nil)
		// Like another controller's copy, this one does not hold the sweeper's lock.
		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		var during string
		_, _ = r.ctl.store.copy(ctx, volumeRecord{Name: "clone"}, source{volume: "a"}, dataOf("clone"), func(client.RestoreTotals) {
			passSweep()
			passSweep()
			during = r.layout()
			cancel()
		})
		if during != before {
			r.t.Errorf("after a day of copying, the volumes are %q, want %q", during, before)
		}
	})
}

func TestSweepLimitsAnUndeletedVolume(t *testing.T) {
	inMemory(t, func(r *rig) {
		r.restart(nil)
		r.do(create(volumeRequest("a", "")))
		r.must(second(r.admin.CreateSnapshot(r.ctx, testRoot, "top")))
		r.do(remove(r.id("a")))
		passSweep()
		r.must(second(r.admin.Restore(r.ctx, testRoot+"/.snapshot/top/volumes/a", "", client.RestoreOptions{})))
		passSweep()
		r.expectSize("a", testSize)
		r.must(r.admin.Admin().SetQuota(r.ctx, path.Dir(dataOf("a")), client.QuotaChange{Space: new(spaceFor(testSize/2, 0))}))
		passSweep()
		r.expectSize("a", testSize/2)
	})
}

func TestSizesFollowThePolicy(t *testing.T) {
	inMemory(t, func(r *rig) {
		expect := func(when string, multiples map[string]int64) {
			for volume, n := range multiples {
				if q, err := r.admin.QuotaAt(r.ctx, dataOf(volume)); err != nil || q.SpaceLimit != n*testSize {
					r.t.Errorf("%s, %s has the quota %d (%v), want %d", when, volume, q.SpaceLimit, err, n*testSize)
				}
			}
		}
		r.restart(nil)
		r.do(create(volumeRequest("empty", "")), create(volumeRequest("filled", "")), create(volumeRequest("raised", "")))
		r.must(r.admin.WriteFile(r.ctx, dataOf("filled")+"/f", largeFile, 0o644))
		r.must(r.admin.Admin().SetQuota(r.ctx, path.Dir(dataOf("raised")), client.QuotaChange{Space: new(int64(30 * testSize))}))

		r.must(r.admin.Admin().SetPolicy(r.ctx, "/pool", client.Policy{Replication: 2}))
		r.do(create(volumeRequest("new", "")), create(volumeRequest("clone", r.id("filled"))))
		expect("at once", map[string]int64{"new": 2, "clone": 3})
		r.must(r.admin.SetReplication(r.ctx, dataOf("clone")+"/f", 2))
		passSweep()
		expect("with 2 replicas", map[string]int64{"new": 2, "clone": 2, "empty": 2, "filled": 3, "raised": 30})

		r.must(r.admin.Admin().SetPolicy(r.ctx, "/pool", client.Policy{Replication: 5}))
		r.killAt(snapshot(r.id("empty"), "s"), func(string) bool { // between the quota and the record
			q, _ := r.admin.QuotaAt(r.ctx, dataOf("empty"))
			return q.SpaceLimit != 2*testSize
		})
		r.do(expand(r.id("new"), 2*testSize, 0), expand(r.id("clone"), maxSize, 0))
		passSweep()
		r.do(create(volumeRequest("same", r.id("empty")))) // which therefore has not grown
		expect("with 5 replicas", map[string]int64{"new": 10, "empty": 5, "same": 5, "filled": 5, "raised": 30})
	})
}

func TestProvisionersShareNoNames(t *testing.T) {
	inMemory(t, func(r *rig) {
		expect := func(name string, want error) {
			r.t.Helper()
			o := client.TokenOptions{Role: "client", Name: name, Life: time.Hour, Joins: 1, Users: &client.Users{Path: "/other"}, Provisioner: true}
			if _, err := r.admin.Admin().CreateJoinToken(r.ctx, o); !errors.Is(err, want) {
				r.t.Errorf("a token for %s: %v, want %v", name, err, want)
			}
		}
		expect("k8s-prod", client.ErrInvalid)
		expect("k8s", nil)
		expect("k8s2", nil)
		expect("lab-a", nil)
		expect("lab-b", nil)
		expect("lab", client.ErrInvalid) // the others have only tokens so far
		r.logIn(r.ctl.store.c, client.TokenOptions{NamePrefix: "k8s"}, "n1", r.t.TempDir())
		r.must(r.ctl.close())
		r.must(r.admin.Admin().RevokeMember(r.ctx, "client", "k8s"))
		expect("k8s-prod", client.ErrInvalid)
		r.must(r.admin.Admin().RevokeMember(r.ctx, "client", "k8s-n1"))
		expect("k8s-prod", nil)
	})
}

func TestProvisionersRaceForNames(t *testing.T) {
	inMemory(t, func(r *rig) {
		const racers = 8
		results := make(chan error)
		for i := range racers {
			go func() {
				o := client.TokenOptions{Role: "client", Life: time.Hour, Joins: 1, Users: &client.Users{Path: "/other"}, Provisioner: true}
				o.Name = "lab" + strings.Repeat("-a", i)
				results <- second(r.admin.Admin().CreateJoinToken(r.ctx, o))
			}()
		}
		accepted := 0
		for range racers {
			if <-results == nil {
				accepted++
			}
		}
		if accepted != 1 {
			r.t.Errorf("the leader has accepted %d names that overlap", accepted)
		}
	})
}
