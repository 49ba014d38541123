package web

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/onclient/health"
)

// Only the leader reports on the masters. While there is none, the gateway probes each of them.

const probeTimeout = time.Second

// probe is the result of a health probe of one master.
type probe struct {
	Master  client.MasterInfo // as of the last report; without one, only Addr and Votes are set
	Answers bool
	Leads   bool
}

// Tag returns the state of the master.
func (p probe) Tag() tag {
	switch {
	case p.Leads:
		return tag{"ok", "leader"}
	case p.Answers:
		return tag{"warn", "running, not the leader"}
	}
	return tag{"bad", "unreachable"}
}

// probeMasters probes the masters of the last report in parallel, or else the configured addresses.
func (m *monitor) probeMasters(ctx context.Context) []probe {
	var probes []probe
	for _, master := range m.last.Load().Masters {
		probes = append(probes, probe{Master: master})
	}
	if len(probes) == 0 {
		for _, addr := range m.cluster.MasterAddrs() {
			probes = append(probes, probe{Master: client.MasterInfo{Addr: addr, Votes: true}})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i := range probes {
		wg.Go(func() {
			leads, err := m.cluster.ProbeMaster(ctx, probes[i].Master.Addr)
			probes[i].Answers, probes[i].Leads = err == nil, leads
		})
	}
	wg.Wait()
	return probes
}

func anyLeads(probes []probe) bool {
	return slices.ContainsFunc(probes, func(p probe) bool { return p.Leads })
}

// diagnose returns the verdict on a cluster that sends no report.
func diagnose(probes []probe) health.Verdict {
	var all, unreachable []string
	voters, answering := 0, 0 // of the voters
	for _, p := range probes {
		all = append(all, p.Master.Addr)
		if !p.Answers {
			unreachable = append(unreachable, p.Master.Addr)
		}
		if p.Master.Votes {
			voters++
			if p.Answers {
				answering++
			}
		}
	}
	which := fmt.Sprintf("the gateway cannot reach %d of %d masters (%s)", len(unreachable), len(all), strings.Join(unreachable, ", "))
	switch {
	case anyLeads(probes):
		return health.Unanswered("the leader is running, but sends no report", all)
	case len(unreachable) == len(all):
		return health.Unanswered(noAnswer+" ("+strings.Join(all, ", ")+")", all)
	case len(unreachable) == 0:
		return health.Unanswered("no leader: all masters are running, but have not elected one", all)
	case 2*answering <= voters:
		return health.Unanswered("no quorum: "+which, unreachable)
	}
	return health.Unanswered("no leader: "+which, unreachable)
}
