package master

import (
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/cluster"
)

// A boot id is evidence only beside another, so the masters must remember what it has shown.
func TestNewLeaderKnowsTheMachines(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		servers := w.addServers(2)
		for _, s := range servers {
			s.kill()
			s.machineID = "one kernel"
			s.back()
			time.Sleep(5 * time.Second)
		}
		for _, s := range servers {
			s.kill()
		}
		w.restart(true)
		l, err := w.m.lead()
		w.check(l, err)
		a, _ := l.replicas.Fleet.Lookup(dfs.ServerID(servers[0].id))
		b, _ := l.replicas.Fleet.Lookup(dfs.ServerID(servers[1].id))
		if a.Addr == b.Addr || a.Machine != b.Machine {
			t.Errorf("the servers at %s and %s are on the machines %q and %q", a.Addr, b.Addr, a.Machine, b.Machine)
		}
	})
}

// Containers confirmed their host's wrong clock, so that its downtime counted towards ages.
func TestContainersHaveOneVoteOnTheTime(t *testing.T) {
	for bootID, alone := range map[string]bool{"the master's": true, "another": false} {
		inBubble(t, func(t *testing.T, w *world) {
			w.m.Kill()
			time.Sleep(time.Hour)
			w.start()
			l, err := w.m.lead()
			w.check(l, err)
			hear := w.m.group.ChunkserverClock(cluster.Hello{Server: 1, Addr: "container:7410", MachineID: bootID}, "container")
			hear(time.Now().UnixNano())
			if downtime := l.Clocks.Downtime(); (len(downtime) > 0) != alone {
				t.Errorf("beside a chunkserver with %s boot id, ages leave out %v", bootID, downtime)
			}
		}, func(c *Config) { c.BootID = "the master's" })
	}
}
