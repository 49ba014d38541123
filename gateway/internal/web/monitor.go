package web

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/onclient/health"
)

const (
	pollEvery = 5 * time.Second
	// pollLate is how long a poll may be outstanding before the pages report that no master
	// answers.
	pollLate = 3 * time.Second
	// probeEvery is how often the masters are probed while a report is overdue.
	probeEvery = 2 * time.Second
	// historyLength is how far the graphs go back.
	historyLength = time.Hour
)

// reporter is the part of the SDK that a monitor uses.
type reporter interface {
	ClusterReport(ctx context.Context) (*client.ClusterReport, error)
	Masters(ctx context.Context) ([]client.MasterInfo, error)
	ProbeMaster(ctx context.Context, addr string) (leads bool, err error)
	MasterAddrs() []string
}

// sdkReporter is the reporter of a real cluster.
type sdkReporter struct {
	client.Admin
	c *client.Client
}

func reporterOf(c *client.Client) reporter { return sdkReporter{c.Admin(), c} }

func (r sdkReporter) MasterAddrs() []string { return r.c.Masters() }

// monitor polls the master for the cluster's state, once for all browsers.
type monitor struct {
	cluster   reporter
	log       hclog.Logger
	began     time.Time
	firstPoll chan struct{} // closed when the first poll has finished
	last      atomic.Pointer[snapshot]
	events    *eventLog
}

// snapshot is the cluster's state at one moment. It is immutable.
type snapshot struct {
	At      time.Time             // of the master's last answer
	Report  *client.ClusterReport // nil before the first report
	Masters []client.MasterInfo
	Verdict health.Verdict // Unknown if the report is stale
	Probes  []probe        // current probes, if the report is stale because no leader answers
	Events  []event        // the newest first
	history []sample       // the oldest first
	fullest []string       // nearly full directories, if the leader has named any; not for every user
}

// Stale reports whether the master has failed to send a recent report.
func (s *snapshot) Stale() bool { return s.Verdict.Status == health.Unknown }

// Age returns how old the report is.
func (s *snapshot) Age() time.Duration { return time.Since(s.At) }

// sample is the load at one moment.
type sample struct {
	at      time.Time
	metrics []metrics // of the cluster, and of each chunkserver that reports its load
}

// metrics is the load of a chunkserver, or of the whole cluster if the id is 0.
type metrics struct {
	of     client.ServerID
	values [measures]float32
}

// measure identifies a metric that a graph shows.
type measure int

const (
	bytesRead measure = iota // per second, like the next four
	bytesWritten
	bytesCopied
	lookups
	changes
	writeMedian // nanoseconds; 0 if there were no small writes
	writeP99
	measures
)

func metricsOf(id client.ServerID, l client.Load) metrics {
	return metrics{id, [measures]float32{
		bytesRead: float32(l.Read), bytesWritten: float32(l.Written), bytesCopied: float32(l.Copied),
		writeMedian: float32(l.SmallWrite.Median), writeP99: float32(l.SmallWrite.P99),
	}}
}

func sampleOf(r *client.ClusterReport, at time.Time) sample {
	s := sample{at, make([]metrics, 0, len(r.Servers)+1)}
	if r.Load != nil {
		all := metricsOf(0, r.Load.Load)
		all.values[lookups], all.values[changes] = float32(r.Load.Looks), float32(r.Load.Changes)
		s.metrics = append(s.metrics, all)
	}
	for _, server := range r.Servers {
		if server.Load != nil {
			s.metrics = append(s.metrics, metricsOf(server.Server, *server.Load))
		}
	}
	return s
}

func newMonitor(cluster reporter, log hclog.Logger) *monitor {
	m := &monitor{cluster: cluster, log: log, began: time.Now(), firstPoll: make(chan struct{})}
	m.events = newEventLog(m.began)
	m.last.Store(&snapshot{Verdict: health.Unanswered(noAnswer, nil), Events: m.events.events})
	return m
}

const noAnswer = "no master is responding"

func (m *monitor) run(ctx context.Context) {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	m.poll(ctx)
	close(m.firstPoll)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			m.poll(ctx)
		}
	}
}

// poll asks for one report. While it is overdue, poll probes the masters, so that the pages need
// not wait for the timeout to say which are down.
func (m *monitor) poll(ctx context.Context) {
	var report *client.ClusterReport
	var masters []client.MasterInfo
	answered := make(chan error, 1)
	go func() {
		quick, cancel := frontend.WithMasterTimeout(ctx)
		defer cancel()
		var err error
		if report, err = m.cluster.ClusterReport(quick); err == nil {
			masters, err = m.cluster.Masters(quick)
		}
		answered <- err
	}()
	for {
		select {
		case <-time.After(probeEvery):
			// A slow leader is no outage, and neither is one that was elected during the probes.
			if probes := m.probeMasters(ctx); ctx.Err() == nil && !anyLeads(probes) && len(answered) == 0 {
				m.publishOutage(probes, diagnose(probes))
			}
		case err := <-answered:
			switch {
			case ctx.Err() != nil:
			case err == nil:
				m.publishReport(report, masters)
			case frontend.IsUnavailable(err):
				probes := m.probeMasters(ctx)
				m.publishOutage(probes, diagnose(probes))
			default:
				m.publishOutage(nil, health.Unanswered("cannot get a cluster report: "+err.Error(), m.cluster.MasterAddrs()))
			}
			return
		}
	}
}

func (m *monitor) publishReport(report *client.ClusterReport, masters []client.MasterInfo) {
	now := time.Now()
	report, fullest := withoutDirs(*report)
	m.events.recordReport(now, report, masters)
	m.last.Store(&snapshot{
		At: now, Report: report, Masters: masters, Verdict: health.Judge(report, masters, now), Events: m.events.events, fullest: fullest,
		// Older snapshots share the array, but never read beyond their own length.
		history: append(since(m.last.Load().history, now.Add(-historyLength)), sampleOf(report, now)),
	})
}

// publishOutage keeps the last report, and says why there is no newer one.
func (m *monitor) publishOutage(probes []probe, verdict health.Verdict) {
	s, why := *m.last.Load(), verdict.Problems[0].What
	if !s.Stale() {
		m.log.Warn("cannot get a cluster report", "reason", why)
	}
	m.events.recordProbes(time.Now(), probes, why)
	s.Verdict, s.Probes, s.Events = verdict, probes, m.events.events
	m.last.Store(&s)
}

// since returns the samples taken at or after from.
func since(history []sample, from time.Time) []sample {
	for len(history) > 0 && history[0].at.Before(from) {
		history = history[1:]
	}
	return history
}

// latest returns the current snapshot. It blocks only in the gateway's first seconds.
func (m *monitor) latest(ctx context.Context) *snapshot {
	select {
	case <-m.firstPoll:
	case <-ctx.Done():
	case <-time.After(time.Until(m.began.Add(pollLate))):
	}
	s := *m.last.Load()
	if !s.Stale() && s.Age() > pollEvery+pollLate {
		s.Verdict = health.Unanswered(noAnswer, m.cluster.MasterAddrs())
	}
	return &s
}
