package web

import (
	"cmp"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/dfs"
	"dfs/internal/onclient/health"
	"dfs/internal/wording"
)

// activity is the data of the Activity page.
type activity struct {
	Jobs    []job
	Copies  []copyRow
	Clients []client.ClientLoad
	Refused []client.Refusal
	Charts  charts
	Gateway *frontend.Load
}

// job is a repair, drain or rebalance that is moving replicas.
type job struct {
	ID         string // stable for the life of the job
	What, Left string
	Ends       string
	Step       health.Step
}

// copyRow is a replica that is being copied.
type copyRow struct {
	client.Copy
	From, To crumb
}

func (q *request) activity(string) {
	s := q.d.monitor.latest(q.r.Context())
	page := activity{Gateway: q.gatewayLoad()}
	if r := s.Report; r != nil {
		p := q.seriesOf(s, 0)
		page.Jobs, page.Charts = jobs(r), q.charts(p.data(), p.calls(), p.copies())
		addr := map[client.ServerID]string{}
		for _, server := range r.Servers {
			addr[server.Server] = server.Addr
		}
		for _, c := range r.Moves.Copies {
			page.Copies = append(page.Copies, copyRow{c, crumb{addr[c.Source], q.serverLink(c.Source)}, crumb{addr[c.Target], q.serverLink(c.Target)}})
		}
		if r.Load != nil {
			page.Clients = r.Load.Clients
			for _, refused := range r.Load.Refused {
				refused.Reason = strings.ReplaceAll(refused.Reason, "_", " ")
				page.Refused = append(page.Refused, refused)
			}
		}
	}
	q.live("activity", s, q.frame("activity", "Activity", page))
}

// timeToCopy estimates how long copying the given bytes will take, or says why that is unknown.
func timeToCopy(r *client.ClusterReport, bytes int64) (d time.Duration, unknown string) {
	d, copying := r.TimeToCopy(bytes)
	switch {
	case bytes == 0:
		return 0, "no replica can be copied at present"
	case health.Takers(r) < dfs.DefaultReplication:
		return 0, "no estimate, because too few chunkservers accept writes"
	case !copying:
		return 0, "no copy is in progress"
	}
	return d, ""
}

// jobs lists the active jobs. The master repairs first, then drains, then rebalances, so the
// estimate for each job includes the bytes of those before it.
func jobs(r *client.ClusterReport) (all []job) {
	m := r.Moves
	ends := func(bytes int64) string {
		d, unknown := timeToCopy(r, bytes)
		return cmp.Or(unknown, "done in "+about(d))
	}
	if r.UnderReplicated > 0 {
		left := count(r.UnderReplicated, "chunk")
		if m.Repair > 0 { // chunks without a good replica add nothing
			left += ", " + wording.Size(m.Repair) + " to copy"
		}
		all = append(all, job{
			"repair", "Repairing under-replicated chunks", left, ends(m.Repair),
			health.Step{Text: "List the affected files:", Command: "dfs admin fsck /"},
		})
	}
	for _, s := range r.Servers {
		if !s.Draining {
			continue
		}
		j := job{"drain-" + s.Server.String(), "Draining " + text(s.Addr), "counting its chunks", "no estimate yet", drainStep(r, s)}
		if drained(r, s) {
			j.Left, j.Ends = "no chunks left", "done"
		} else if s.ChunksLeft >= 0 {
			j.Left, j.Ends = count(s.ChunksLeft, "chunk")+", "+wording.Size(s.BytesLeft)+" to copy", ends(m.Repair+m.Drain)
		}
		all = append(all, j)
	}
	if b := r.Rebalance; b != nil && b.Running {
		all = append(all, job{
			"rebalance", "Rebalancing",
			count(b.Moved, "replica") + " moved, about " + number(b.Left) + " left, " + wording.Size(m.Rebalance) + " to copy",
			ends(m.Repair + m.Drain + m.Rebalance),
			health.Step{Text: "Stop rebalancing:", Command: "dfs admin rebalance --cancel"},
		})
	}
	return all
}
