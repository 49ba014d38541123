package web

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/onclient/health"
	"dfs/internal/wording"
)

// The overview lists this many chunkservers and events.
const (
	overviewRows   = 10
	overviewEvents = 5
)

// overview is the data of the page that summarizes the cluster's health.
type overview struct {
	Word, Sentence string // the verdict
	More           string // its consequences
	Room           capacity
	Storage        storage
	Live           int // chunkservers
	MastersWell    int
	Backup         string
	Charts         charts
	Servers        []serverRow
	Events         []event
	WarnsOfDirs    bool
	Dirs           []crumb // those of the warnings that the user may list
}

// capacity describes the cluster's free space, and when it will run out.
type capacity struct {
	Free, All             int64 // bytes on the disks
	UsableFree, UsableAll int64 // bytes of files with Replicas replicas
	Replicas              int
	Gauge                 gauge
	Growth                string
	FullIn                string // empty if there is no forecast
	Usage                 string // URL of the disk usage page
	History               int64  // an upper bound on the bytes of files that only history keeps
}

// gauge is a bar that shows a percentage of used space.
type gauge struct {
	Percent int64
	Mood    string
}

func gaugeOf(usedBytes, freeBytes int64) gauge {
	g := gauge{Percent: health.Full(usedBytes, freeBytes)}
	switch {
	case g.Percent >= health.FullCritical:
		g.Mood = "bad"
	case g.Percent >= health.FullWarning:
		g.Mood = "warn"
	}
	return g
}

func (q *request) overview(string) {
	s := q.d.monitor.latest(q.r.Context())
	page := overview{Word: "OK", Sentence: "The cluster is healthy", More: consequences(s), Events: s.Events[:min(len(s.Events), overviewEvents)]}
	if page.WarnsOfDirs = !s.Stale() && !q.Unconfirmed && warnsOfDirs(s.Report); page.WarnsOfDirs {
		page.Dirs = q.nameDirs(s)
	}
	if v := s.Verdict; v.Status != health.OK {
		page.Word, page.Sentence = wording.Capital(strings.ToLower(v.Status.String())), summary(v.Problems)
	}
	if r := s.Report; r != nil {
		p, rows := q.seriesOf(s, 0), q.serverRows(r)
		page.Room, page.Storage, page.Backup = q.capacity(r), storageOf(r), backupAge(r.Backup)
		page.Charts, page.Servers = q.charts(p.data(), p.calls(), p.smallWrite()), rows[:min(len(rows), overviewRows)]
		for _, row := range rows {
			if row.Live {
				page.Live++
			}
		}
		for _, m := range s.Masters {
			if _, well := health.MasterState(m); well {
				page.MastersWell++
			}
		}
	}
	q.live("overview", s, q.frame("overview", page.Word+" · Overview", page))
}

// summary names the worst problems.
func summary(problems []health.Problem) string {
	const most = 2
	var what []string
	for _, p := range problems[:min(len(problems), most)] {
		what = append(what, text(p.What))
	}
	if len(problems) > most {
		what = append(what, fmt.Sprintf("and %d more", len(problems)-most))
	}
	return wording.Capital(strings.Join(what, "; "))
}

// consequences says what a verdict means for users, and for how long.
func consequences(s *snapshot) string {
	r, v := s.Report, s.Verdict
	switch {
	case r == nil:
		return "This gateway has received no cluster report since it started."
	case s.Stale():
		return "The data on this page is " + span(s.Age()) + " old."
	}
	more := v.Summary() + "."
	if v.Survives != "" {
		more += " " + wording.Capital(v.Survives) + "."
	}
	if v.Assumes != "" {
		more += " " + wording.Capital(v.Assumes) + "."
	}
	switch {
	case v.Status > health.Warning || r.SafeMode || !r.RepairsCounted:
	case r.RepairsScanned || v.Live == v.All && !slices.ContainsFunc(r.Servers, func(s client.ServerReport) bool { return s.FailedDisks > 0 }):
		more = "All data is readable, and writes are accepted. " + more
	default: // the counts may date from before the loss of a chunkserver or disk
		more = "Replicas are being counted. " + more
	}
	if d, unknown := timeToCopy(r, r.Moves.Repair); unknown == "" && v.Short > 0 && v.Missing == 0 {
		more += " Repair will finish in " + about(d) + "."
	}
	return more
}

// about formats an estimated duration.
func about(d time.Duration) string {
	if d < time.Minute {
		return "less than a minute"
	}
	return "about " + span(d)
}

func (q *request) capacity(r *client.ClusterReport) capacity {
	t := r.Totals
	out := capacity{Free: t.Free, All: t.Used + t.Free, Replicas: dfs.DefaultReplication, Gauge: gaugeOf(t.Used, t.Free), Usage: q.link("/usage", q.Path)}
	out.UsableAll, out.UsableFree = t.Usable()
	if h := r.History(); h != nil {
		out.History = h.Retained
	}
	g, ok := r.Growth()
	switch {
	case !ok:
		out.Growth = "A growth forecast will be available within two days."
	case g.PerDay == 0:
		out.Growth = "Raw usage has not grown in the last " + span(g.Over) + "."
	case g.PerDay < 0:
		out.Growth = fmt.Sprintf("Raw usage has shrunk by %s a day in the last %s.", wording.Size(-g.PerDay), span(g.Over))
	default:
		out.Growth = fmt.Sprintf("Raw usage has grown by %s a day in the last %s.", wording.Size(g.PerDay), span(g.Over))
	}
	if out.FullIn = span(g.FullIn); g.FullIn > 10*365*24*time.Hour {
		out.FullIn = "more than 10 years"
	} else if g.FullIn == 0 {
		out.FullIn = ""
	}
	return out
}

func backupAge(b *client.BackupReport) string {
	if b == nil || b.Made.IsZero() {
		return "none"
	}
	return span(time.Since(b.Made)) + " old"
}
