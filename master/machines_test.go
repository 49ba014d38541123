package master

import (
	"testing"
	"time"

	"dfs/internal/dfs"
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
