package testcluster

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/dfs"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has what both simulations need for storage policies, apart from the audit.

// simMinCoded lets the simulations code small chunks, which cost less CPU time and can be tails.
const simMinCoded = 32 * dfs.KiB

// layout gives the chunkservers their classes, machines and racks.
type layout struct {
	servers int
	ssds    int // the first servers are of the class "ssd", and the others of the default class
	racks   int // 0: one
	// machines is 0 if each server has its own. The servers take turns among the machines, and
	// those among the racks.
	machines int
}

func (y layout) configure(i int, c *chunkserver.Config) {
	if i < y.ssds {
		c.Class = "ssd"
	}
	if y.machines > 0 {
		c.Advertise = machineAddr(i%y.machines, i)
		i %= y.machines
	}
	if y.racks > 0 {
		c.Rack = fmt.Sprint("rack-", i%y.racks)
	}
}

// domains returns the number of racks, or else that of shared machines, or 0.
func (y layout) domains() int { return cmp.Or(y.racks, y.machines) }

// domainOf returns the servers that fail together with server i, in a layout with machines.
func (y layout) domainOf(i int) (servers []int) {
	for other := range y.servers {
		if other%y.machines%y.domains() == i%y.machines%y.domains() {
			servers = append(servers, other)
		}
	}
	return servers
}

// drawPolicy returns a policy whose code fits its class. It has no code if coded is false.
func (y layout) drawPolicy(rng *rand.Rand, coded bool, after ...time.Duration) client.Policy {
	p, servers := client.Policy{After: after[rng.IntN(len(after))], IdleClass: client.DefaultClass}, y.servers-y.ssds
	if y.ssds > 0 && rng.IntN(2) == 0 {
		p.Class = "ssd"
	}
	if y.ssds >= 3 && rng.IntN(4) == 0 {
		p.IdleClass, servers = "ssd", y.ssds
	}
	if y.machines > 0 {
		servers -= len(y.domainOf(y.domains() - 1)) // so that repair can do without the smallest domain
	}
	if coded {
		fragments := max(3, servers-rng.IntN(3))
		p.Code.Parity = 1 + rng.IntN(min(3, fragments/2)) // more would save no space
		if n := y.domains(); n > 0 {                      // the stripe must survive one of them
			p.Code.Parity = max(p.Code.Parity, (fragments+n-1)/n)
		}
		p.Code.Data = fragments - p.Code.Parity
		p.LessRedundancy = p.Code.Parity < 2 || y.racks > 0
	}
	return p
}

// awaitPolicies waits until the leader has nothing left to do for the storage policies.
func awaitPolicies(ctx context.Context, admin *client.Client, within time.Duration) error {
	for deadline := time.Now().Add(within); ; time.Sleep(within / 100) {
		trees, err := admin.Admin().PolicyStatus(ctx, "/")
		if err != nil {
			return err
		}
		busy := slices.IndexFunc(trees, func(t client.PolicyStatus) bool { return t.Counting || t.Has(client.ReasonQueued) })
		if busy < 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%v later a policy is not carried out: %+v", within, trees[busy])
		}
	}
}

// slowestRepair is a value of the setting repair_rate that allows almost no copy.
const slowestRepair = "1KiB"

// awaitSpread waits until no chunk lacks a copy or is misplaced.
func awaitSpread(ctx context.Context, admin *client.Client) error {
	for deadline := time.Now().Add(10 * time.Minute); ; time.Sleep(time.Second) {
		r, err := admin.Admin().ClusterReport(ctx)
		if err != nil || r.RepairsScanned && r.UnderReplicated+r.OneRack+r.SharedMachine+r.RepairsRunning == 0 {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the chunks are not spread: %+v", r)
		}
	}
}

// tally has the last counts of conversions that were seen in each term of each master's process. It
// misses those between the last look and the end of a term.
type tally map[leaderTerm]*dfsv1.CodingReport

type leaderTerm struct {
	process *master.Master
	number  int64
}

// look reads the leader's counts.
func (c tally) look(cl *Cluster) {
	i := cl.leader()
	if i < 0 {
		return
	}
	if m := cl.runningMaster(i); m != nil {
		if f, err := m.Figures(); err == nil && f.Leads {
			c[leaderTerm{m, m.Counts().Reigns}] = f.Report.GetCoding()
		}
	}
}

func (c tally) sums() (encodes, decodes, rebuilds int64) {
	for _, r := range c {
		encodes, decodes, rebuilds = encodes+r.GetEncodes(), decodes+r.GetDecodes(), rebuilds+r.GetRebuilds()
	}
	return encodes, decodes, rebuilds
}

// String returns the counts as tools/replay expects them.
func (c tally) String() string {
	encodes, decodes, rebuilds := c.sums()
	return fmt.Sprintf("%d encodes, %d decodes, %d rebuilds", encodes, decodes, rebuilds)
}
