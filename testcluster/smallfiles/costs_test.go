package smallfiles

import (
	"fmt"
	"testing"
	"time"

	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// cost is what a job takes for each file.
type cost struct {
	trips   float64 // the program's waiting time, in round trips; a sync is 12.5
	calls   float64 // to masters
	commits float64 // entries of the Raft log
}

func (c cost) String() string {
	return fmt.Sprintf("%.3f round trips, %.3f calls, %.3f commits", c.trips, c.calls, c.commits)
}

// wantCost runs a job on a new mount. Its calls and commits include what it leaves to the
// background.
func (c *cluster) wantCost(name string, t tree, limit cost, job func(*mount)) {
	c.t.Helper()
	m, files := c.mount(), float64(len(t.files()))
	defer m.unmount()
	var got cost
	before := c.commits()
	calls := m.callsOf(func() {
		got.trips = float64(m.waitOf(func() { job(m) })) / float64(roundTrip) / files
		time.Sleep(2 * time.Second)
	})
	got.commits = float64(c.commits()-before) / files
	for _, n := range calls {
		got.calls += float64(n) / files
	}
	c.t.Logf("%s, for each of %.0f files: %v; all calls: %v", name, files, got, calls)
	if got.trips > limit.trips || got.calls > limit.calls || got.commits > limit.commits {
		c.t.Errorf("%s takes %v for each file, want at most %v", name, got, limit)
	}
}

// The limits in this file are about a fifth above the measured costs, or a few commits. Lower them
// when the costs fall.

func TestCostOfWrites(t *testing.T) {
	suite.Long(t)
	run(t, func(c *cluster) {
		copied, unpacked := sourceTree("cp", 300), sourceTree("tar", 300)
		c.wantCost("cp -r", copied, cost{2.8, 3.3, 0.14}, func(m *mount) { m.copy(copied) })
		c.wantCost("tar x", unpacked, cost{2.9, 3.4, 0.17}, func(m *mount) { m.untar(unpacked) })

		m := c.mount()
		m.readAll(append(copied.files(), unpacked.files()...))
		for _, f := range unpacked.files() {
			if a := m.stat(f.name); a.Mode&0o777 != archivedMode || a.MtimeNS != archivedSeconds*1e9 {
				c.t.Fatalf("%s has the mode %o and the time %d", f.name, a.Mode, a.MtimeNS)
			}
		}
	})
}

// History takes a snapshot before each program. One that falls into cp -r costs it about a second,
// once in ten minutes.
func TestCostOfHistory(t *testing.T) {
	suite.Long(t)
	measure := func(history bool) (copying, removing time.Duration) {
		run(t, func(c *cluster) {
			if history {
				c.check(c.admin.Admin().ScheduleHistory(c.ctx, "/", time.Minute, 6))
			}
			files, m := sourceTree("cp", 1000), c.mount()
			time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(90 * time.Second)))
			copying = m.waitOf(func() { m.copy(files) })
			time.Sleep(time.Minute)
			removing = m.waitOf(func() { m.remove(files) })
		})
		return copying, removing
	}
	copying, removing := measure(false)
	copyingWith, removingWith := measure(true)
	t.Logf("cp -r waits %v without history and %v with it, and rm -r %v and %v", copying, copyingWith, removing, removingWith)
	// rm -r waits only twice, for about seven syncs in all. With or without history, each wait may
	// by chance begin behind another sync of the log.
	const queueing = 2 * syncTime
	if copyingWith > copying*115/100 || removingWith > removing*115/100+queueing {
		t.Error("history costs more than 15%")
	}
}

func TestCostOfReads(t *testing.T) {
	suite.Long(t)
	run(t, func(c *cluster) {
		data, source := dataSet("data"), sourceTree("source", 300)
		c.populate(append(data, source...))
		files := shuffled(data.files())
		c.wantCost("shuffled stat", data, cost{0.017, 0.017, 0.004}, func(m *mount) { m.statAll(files) })
		c.wantCost("the day's first shuffled reads", data, cost{0.13, 0.155, 0.01}, func(m *mount) { m.readAll(files) })
		c.wantCost("later shuffled reads", data, cost{0.13, 0.15, 0.004}, func(m *mount) { m.readAll(files) })
		c.wantCost("git status", source, cost{0.62, 0.68, 0.035}, func(m *mount) { m.gitStatus(source) })
	})
}

// A close needs every voter as a witness, but a commit needs only two. So a bad follower must not
// make intents slower than commits.
func TestCopyWithBadFollower(t *testing.T) {
	suite.Long(t)
	for name, impair := range map[string]func(c *cluster, host string){
		"frozen":    func(c *cluster, host string) { c.Net.Pause(host) },
		"dead":      func(c *cluster, host string) { c.Net.Kill(host) },
		"slow link": func(c *cluster, host string) { c.setRoundTrip(host, c.hosts, 20*time.Millisecond) },
		"slow disk": func(c *cluster, host string) { c.logs[host].syncTime.Store(int64(20 * syncTime)) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(c *cluster) {
				const files = 150
				usual, committing := c.mount(), c.mount()
				committing.inject("Witness", rpc.Fault{DropRequest: true}) // which takes no time
				tripsOf := func(m *mount, top string) float64 {
					m.wake()
					defer m.sync()
					return float64(m.waitOf(func() { m.copy(sourceTree(top, files)) })) / float64(roundTrip) / files
				}
				usual.copy(sourceTree("warm", 10)) // it learns the voters
				usual.sync()
				_, followers := c.roles()
				impair(c, followers[0])
				got, base := tripsOf(usual, "usual"), tripsOf(committing, "committing")
				c.t.Logf("%.2f round trips for each file, and %.2f without intents: %.2f times as fast", got, base, base/got)
				if base/got < 0.9 {
					c.t.Error("want at least 0.9 times the speed without intents")
				}
				if limit := 20.0; base > limit {
					c.t.Errorf("want at most %v round trips without intents", limit)
				}
			})
		})
	}
}
