package repairer

import (
	"testing"
	"time"

	"dfs/internal/dfserr"
	"dfs/master/internal/replica/placement"
	"dfs/master/internal/replica/replicatest"
)

func TestStrayGuardsARack(t *testing.T) {
	table(t, map[string]bool{
		"whole whole whole stray+rackB":          true,
		"whole whole whole stray+rackB+draining": true,
		"whole whole whole stray+rackB+corrupt":  false,
		"whole whole whole stray other+rackB":    false,
		"whole whole rackC stray+rackB":          false,

		"stripe: whole whole rackB stray+rackC": true,
		"stripe: whole rackB rackC stray+rackC": false,
		"coded: whole whole rackB stray+rackC":  true,
		"coded: whole whole rackB stray":        false,
		"coded: whole rackB rackC stray+rackC":  false,
	}, func(f *fixture) bool {
		f.updatePlacer()
		return f.keepsStray()
	})
}

func TestReturningFragmentIsListedAgain(t *testing.T) {
	table(t, map[string]string{
		"stripe: whole whole rackB stray+rackC+fragment1":       "fragment 1 to server 4",
		"stripe: whole whole rackB stray+rackC+fragment1+full":  "fragment 1 to server 4",
		"stripe: whole rackB whole stray+rackC+fragment1":       "fragment 0 to server 4",
		"stripe: whole whole rackB stray+rackC+fragment1+!Stat": "",
	}, func(f *fixture) string {
		f.r.execute(f.ctx, f.command())
		return f.coder.ordered()
	})
}

func TestPartialScansFollowTheMargin(t *testing.T) {
	with(t, "large: whole whole rackB", func(f *fixture) {
		whole := &placement.Margin{Servers: 2, Machines: 2, Racks: 1}
		expect(f, "at first", f.scan().Margin, whole)
		f.change("whole whole away")
		expect(f, "without a rack", f.scan().Margin, &placement.Margin{Servers: 1, Machines: 1})
		f.Server(3).Register()
		expect(f, "after its return", f.scan().Margin, whole)
		f.r.Placed(f.id+1, f.staying[:1])
		expect(f, "with a single replica", f.scan().Margin, &placement.Margin{})
	})
}

func TestFurtherRacksNeedAFullScan(t *testing.T) {
	with(t, "large stripe: whole whole rackB rackB", func(f *fixture) {
		f.coder.err = dfserr.ErrNoSpace
		f.start(time.Second)
		expect(f, "at first", problems(f.r.Status()), "")
		for _, rack := range []string{"c", "d"} {
			f.AddServers(1, func(p *replicatest.Profile) { p.Rack = rack })
		}
		f.Sleep(3 * time.Second)
		expect(f, "with four racks", problems(f.r.Status()), "oneRack")
	})
}
