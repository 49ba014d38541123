package web

import (
	"cmp"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/onclient/health"
	"dfs/internal/wording"
)

// serverRow is a chunkserver in a table.
type serverRow struct {
	client.ServerReport
	Link      string
	Live      bool
	ClassName string // empty if the cluster has only the default class
	Tags      []tag
	Gauge     gauge
	urgency   int // how urgently the chunkserver needs an operator
	addrPort  netip.AddrPort
}

func (q *request) serverLink(id client.ServerID) string {
	return q.Base.EscapedPath() + "/servers/" + id.String()
}

func (q *request) serverRow(r *client.ClusterReport, s client.ServerReport) serverRow {
	row := serverRow{ServerReport: s, Link: q.serverLink(s.Server), Live: s.State == "live", Gauge: gaugeOf(s.Used, s.Free)}
	row.addrPort, _ = netip.ParseAddrPort(s.Addr) // host names sort as text
	if health.HasClasses(r) {
		row.ClassName = s.Class
	}
	note := func(when bool, urgency int, mood, what string) {
		if when {
			row.Tags, row.urgency = append(row.Tags, tag{mood, what}), max(row.urgency, urgency)
		}
	}
	note(s.Refusal != "", 5, "bad", "refused: its release is too old")
	note(s.State == "dead", 5, "bad", "dead, no heartbeat for "+span(s.LastHeartbeat))
	note(s.State == "away", 4, "warn", "away for "+span(s.LastHeartbeat))
	if row.Live {
		note(s.FailedDisks > 0, 3, "bad", count(int64(s.FailedDisks), "failed disk"))
		note(s.UnencryptedDisks > 0, 3, "bad", count(int64(s.UnencryptedDisks), "unencrypted disk"))
		note(health.OutOfSpace(s), 3, "bad", "full")
		note(health.NearlyFull(s), 2, "warn", "nearly full")
		note(health.Unrenewed(s, time.Now()), 2, "warn", "certificate not renewed")
		note(len(health.SlowDisks(r, s.Server)) > 0, 2, "warn", "slow disk")
		note(s.SlowLink != "", 2, "warn", "slow link")
		note(slices.ContainsFunc(r.Disks[s.Server], func(d client.DiskReport) bool { return d.ScrubOverdue }), 2, "warn", "scrub overdue")
		note(slices.ContainsFunc(r.Apart, func(p [2]client.ServerID) bool { return slices.Contains(p[:], s.Server) }), 2, "warn", "cannot reach some peers")
	}
	note(s.Draining && drained(r, s), 1, "info", "drained")
	note(s.Draining && s.ChunksLeft < 0, 1, "info", "draining")
	note(s.Draining && s.ChunksLeft >= 0 && !drained(r, s), 1, "info", "draining: "+number(s.ChunksLeft)+" left")
	note(len(row.Tags) == 0, 0, "ok", s.State)
	return row
}

// drained reports whether a draining chunkserver has no chunks left.
func drained(r *client.ClusterReport, s client.ServerReport) bool {
	return s.ChunksLeft == 0 && r.RepairsScanned
}

// serverRows returns all chunkservers, the most urgent first.
func (q *request) serverRows(r *client.ClusterReport) []serverRow {
	rows := make([]serverRow, len(r.Servers))
	for i, s := range r.Servers {
		rows[i] = q.serverRow(r, s)
	}
	slices.SortFunc(rows, func(a, b serverRow) int {
		return cmp.Or(b.urgency-a.urgency, a.addrPort.Compare(b.addrPort), cmp.Compare(a.Addr, b.Addr), cmp.Compare(a.Server, b.Server))
	})
	return rows
}

// masterRow is a master in a table.
type masterRow struct {
	client.MasterInfo
	Link string
	Tags []tag
}

func (q *request) masterRow(m client.MasterInfo, probes []probe) masterRow {
	state, well := health.MasterState(m)
	switch { // 'dfs admin masters' keeps its own words for these, because scripts read them
	case m.Leads:
		state = "leader"
	case well:
		state = "follower"
	}
	row := masterRow{m, q.Base.EscapedPath() + "/servers/master/" + url.PathEscape(m.ID), []tag{{"ok", state}}}
	if !well {
		row.Tags[0].Mood = "warn"
	}
	if i := slices.IndexFunc(probes, func(p probe) bool { return p.Master.ID == m.ID }); i >= 0 { // newer than the report
		row.Tags[0] = probes[i].Tag()
	}
	if m.Full {
		row.Tags = append(row.Tags, tag{"warn", "disk nearly full"})
	}
	if m.Impaired != "" {
		row.Tags = append(row.Tags, tag{"warn", "slow or cut off"})
	}
	if m.Differs {
		row.Tags = append(row.Tags, tag{"bad", "metadata diverged"})
	}
	return row
}

// rebalanceThreshold is the spread of disk usage, in percentage points, at which the page suggests
// rebalancing.
const rebalanceThreshold = 10

// widestSpread returns the lowest and the highest disk usage in the class where they differ most.
// Rebalancing moves nothing between classes.
func widestSpread(rows []serverRow) (least, most int64) {
	byClass := map[string][]int64{}
	for _, row := range rows {
		if row.Live && !row.Draining {
			byClass[row.Class] = append(byClass[row.Class], row.Gauge.Percent)
		}
	}
	for _, class := range slices.Sorted(maps.Keys(byClass)) {
		if low, high := slices.Min(byClass[class]), slices.Max(byClass[class]); high-low > most-least {
			least, most = low, high
		}
	}
	return least, most
}

func (q *request) servers(string) {
	s := q.d.monitor.latest(q.r.Context())
	var page struct {
		Masters []masterRow
		Classes []classRow
		Servers []serverRow
		Advice  []health.Step
	}
	for _, m := range s.Masters {
		page.Masters = append(page.Masters, q.masterRow(m, s.Probes))
	}
	if r := s.Report; r != nil {
		page.Classes, page.Servers = classRows(r), q.serverRows(r)
		if least, most := widestSpread(page.Servers); most-least >= rebalanceThreshold && (r.Rebalance == nil || !r.Rebalance.Running) {
			page.Advice = []health.Step{{
				Text:    "Disk usage ranges from " + number(least) + " % to " + number(most) + " %. Preview rebalancing:",
				Command: "dfs admin rebalance --plan",
			}}
		}
	}
	q.live("servers", s, q.frame("servers", "Servers", page))
}

// diskRow is a disk in a table.
type diskRow struct {
	client.DiskReport
	Tag   tag
	Gauge gauge
}

// requireReport returns the latest snapshot. If that has no report, it answers with 503 and returns
// false.
func (q *request) requireReport() (*snapshot, bool) {
	s := q.d.monitor.latest(q.r.Context())
	if s.Report == nil {
		q.refuse(http.StatusServiceUnavailable, sentence(s.Verdict.Problems[0].What))
	}
	return s, s.Report != nil
}

func (q *request) chunkserver(id string) {
	s, ok := q.requireReport()
	if !ok {
		return
	}
	r := s.Report
	i := slices.IndexFunc(r.Servers, func(c client.ServerReport) bool { return c.Server.String() == id })
	if i < 0 {
		q.refuse(http.StatusNotFound, "The cluster has no such chunkserver. It may have been removed with 'dfs admin forget'.")
		return
	}
	server, p := r.Servers[i], q.seriesOf(s, r.Servers[i].Server)
	page := struct {
		serverRow
		Problems    []health.Problem
		Certificate string
		DiskRows    []diskRow
		Charts      charts
		Commands    []health.Step
	}{serverRow: q.serverRow(r, server), Problems: health.OfServer(r, server, time.Now()), Charts: q.charts(p.data(), p.copies(), p.smallWrite())}
	if ends := server.CertificateEnds; ends.After(time.Now()) {
		page.Certificate = "expires in " + span(time.Until(ends))
	} else if !ends.IsZero() {
		page.Certificate = "expired " + ago(time.Since(ends))
	}
	for _, d := range r.Disks[server.Server] {
		row := diskRow{d, tag{"ok", "healthy"}, gaugeOf(d.Used, d.Free)}
		switch {
		case d.Failed || d.Fault != "":
			row.Tag = tag{"bad", health.DiskState(r, server, d)}
		case !page.Live:
			row.Tag = tag{"plain", "unknown"}
		case diskIsSlow(r, server.Server, d.Dir):
			row.Tag = tag{"warn", "slow"}
		case d.ScrubOverdue:
			row.Tag = tag{"warn", "scrub overdue"}
		}
		page.DiskRows = append(page.DiskRows, row)
	}
	if page.Live {
		page.Commands = []health.Step{drainStep(r, server)}
	}
	q.live("chunkserver", s, q.frame("servers", "Chunkserver "+text(server.Addr), page))
}

// drainStep returns the next step in decommissioning a live chunkserver.
func drainStep(r *client.ClusterReport, s client.ServerReport) health.Step {
	name := wording.Quote(health.Operand(r, s))
	switch {
	case !s.Draining:
		return health.Step{Text: "Preview decommissioning:", Command: "dfs admin drain --plan " + name}
	case drained(r, s):
		return health.Step{Text: "This chunkserver is drained. Stop it, wait until it is reported as dead, and then remove it:", Command: "dfs admin forget " + name}
	}
	return health.Step{Text: "Cancel the drain, and keep the remaining replicas on this chunkserver:", Command: "dfs admin drain --cancel " + name}
}

func (q *request) master(id string) {
	s, ok := q.requireReport()
	if !ok {
		return
	}
	i := slices.IndexFunc(s.Masters, func(m client.MasterInfo) bool { return m.ID == id })
	if i < 0 {
		q.refuse(http.StatusNotFound, "The cluster has no such master. It may have been removed.")
		return
	}
	m := s.Masters[i]
	page := struct {
		masterRow
		Backup   string
		Calls    chart
		Commands []health.Step
	}{masterRow: q.masterRow(m, s.Probes), Backup: backupAge(s.Report.Backup), Calls: q.seriesOf(s, 0).calls()}
	switch _, well := health.MasterState(m); {
	case s.Probes != nil:
		page.Commands = []health.Step{health.MasterLog(m.Addr, "Check this master's log on its machine.")}
	case m.Leads && len(s.Masters) > 1:
		page.Commands = []health.Step{{Text: "Before you stop this machine, transfer leadership to another master:", Command: "dfs admin masters lead"}}
	case m.Leads:
		page.Commands = []health.Step{{
			Text:    "This is the only master. With three, the cluster survives the failure of any one. To add two, run this command and follow its instructions on two other machines:",
			Command: "dfs admin token master --joins 2",
		}}
	case well:
		page.Commands = []health.Step{{Text: "Make this master the leader:", Command: "dfs admin masters lead " + wording.Quote(m.ID)}}
	default:
		page.Commands = []health.Step{health.MasterLog(m.Addr, "Check this master's log on its machine.")}
	}
	q.live("master", s, q.frame("servers", "Master "+text(m.Addr), page))
}

func diskIsSlow(r *client.ClusterReport, server client.ServerID, dir string) bool {
	return slices.ContainsFunc(r.SlowDisks, func(d client.SlowDisk) bool { return d.Server == server && d.Dir == dir })
}
