package web

import (
	"maps"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/onclient/health"
)

// The event history. The gateway derives events from the differences between successive reports,
// so the history outlasts a change of leader and also covers the time without one.

const (
	eventsKept = 200
	// minSilence is how long a chunkserver must be silent to count as unreachable. A new leader
	// reports every chunkserver as away until it has reconnected.
	minSilence = 3 * time.Second
	// newLeaderFor is how long a new leader's chunk counts may date from before all chunkservers
	// had reconnected to it.
	newLeaderFor = time.Minute
	// copyRateLag is how long the reported copy rate stays above zero after the last copy.
	copyRateLag = 15 * time.Second
)

// event is a change in the cluster.
type event struct {
	Seq  int64     // identifies its row when the page refreshes
	At   time.Time // when the gateway noticed it
	Tag  tag
	Text string
}

// severity is the CSS class that colours an event.
type severity string

const (
	recovery severity = "ok"
	notice   severity = "info"
	warning  severity = "warn"
	failure  severity = "bad"
)

func (s severity) tag() tag {
	return tag{string(s), map[severity]string{recovery: "resolved", notice: "info", warning: "warning", failure: "error"}[s]}
}

// eventLog turns reports and probes into events. Only the goroutine that polls uses it.
type eventLog struct {
	events []event // the newest first; replaced and never changed, because snapshots share it
	seq    int64
	now    time.Time // of the report or probe that is being recorded

	reported    bool // a report has been recorded
	noLeader    bool
	leader      string // its id, or its address if the masters are not listed
	leaderSince time.Time
	cluster     conditions
	masters     map[string]*node // by id
	servers     map[string]*node // by id

	repairing bool
	rebalance client.RebalanceReport // as last reported
	// copiesExplainedAt is when a repair, drain or rebalance was last seen to be active.
	copiesExplainedAt time.Time
}

// conditions is the set of the conditions that hold, by name.
type conditions map[string]bool

// node is a master or a chunkserver.
type node struct {
	name string // capitalized, to begin a sentence
	conditions
}

func newEventLog(now time.Time) *eventLog {
	l := &eventLog{now: now, cluster: conditions{}, masters: map[string]*node{}, servers: map[string]*node{}}
	l.add(notice, "This gateway started. Earlier events are not available")
	return l
}

func (l *eventLog) add(s severity, what string) {
	l.seq++
	l.events = append([]event{{l.seq, l.now, s.tag(), sentence(what)}}, l.events[:min(len(l.events), eventsKept-1)]...)
}

// track adds an event if a condition has begun or ended, and reports whether it has. An empty text
// adds none.
func (l *eventLog) track(c conditions, name string, holds bool, s severity, began, ended string) (changed bool) {
	if c[name] == holds {
		return false
	}
	switch c[name] = holds; {
	case holds && began != "" && !l.reported:
		l.add(s, began+" (began before the gateway's first report)")
	case holds && began != "":
		l.add(s, began)
	case !holds && ended != "" && s == notice:
		l.add(notice, ended)
	case !holds && ended != "":
		l.add(recovery, ended)
	}
	return true
}

// recordProbes records a failed attempt to get a report; why is the diagnosis.
func (l *eventLog) recordProbes(now time.Time, probes []probe, why string) {
	l.now = now
	for _, p := range probes {
		if n := l.masters[p.Master.ID]; n != nil {
			l.trackMaster(n, !p.Answers, "the gateway")
		}
	}
	if !l.noLeader {
		l.noLeader = true
		l.add(failure, why)
	}
}

// recordReport records the changes since the previous report.
func (l *eventLog) recordReport(now time.Time, r *client.ClusterReport, masters []client.MasterInfo) {
	l.now = now
	l.recordMasters(masters)
	l.recordLeader(r, masters)
	l.track(l.cluster, "safe mode", r.SafeMode, warning, "The leader is in safe mode, waiting for chunk reports", "The leader left safe mode")
	l.track(l.cluster, "read-only", r.Refuses != "", failure, "The leader refuses changes: "+r.Refuses, "The leader accepts changes again")
	if b := r.Backup; b != nil { // a new leader does not know of its predecessor's failure, so the end is no event
		l.track(l.cluster, "backup", b.Failure != "", warning, "A metadata backup failed: "+b.Failure, "")
	}
	l.recordChunkservers(r)
	l.recordRebalance(r.Rebalance)
	if r.RepairsCounted && !r.SafeMode {
		l.recordChunks(r)
	}
	l.reported = true
}

// members adds and removes nodes so that they match names, which is keyed by id.
func (l *eventLog) members(nodes map[string]*node, names map[string]string) {
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		if _, stays := names[id]; !stays {
			l.add(notice, nodes[id].name+" was removed from the cluster")
			delete(nodes, id)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(names)) {
		if nodes[id] == nil {
			nodes[id] = &node{conditions: conditions{}}
			if l.reported {
				l.add(notice, names[id]+" joined the cluster")
			}
		}
		nodes[id].name = names[id]
	}
}

func (l *eventLog) recordMasters(masters []client.MasterInfo) {
	names := map[string]string{}
	for _, m := range masters {
		names[m.ID] = "Master " + m.Addr
	}
	l.members(l.masters, names)
	for _, m := range masters {
		n := l.masters[m.ID]
		l.trackMaster(n, health.MasterAway(m), "the leader")
		l.track(n.conditions, "full", m.Full, warning, n.name+" is running out of disk space", n.name+" has enough disk space again")
		l.track(n.conditions, "impaired", m.Impaired != "", warning, n.name+" is slow or cut off: "+m.Impaired,
			n.name+" no longer counts as slow or cut off")
		l.track(n.conditions, "differs", m.Differs, failure, n.name+" has metadata that differs from another master's",
			n.name+" has the same metadata as the others again")
	}
}

func (l *eventLog) trackMaster(n *node, down bool, observer string) {
	l.track(n.conditions, "down", down, warning, n.name+" is unreachable from "+observer, n.name+" is back")
}

func (l *eventLog) recordLeader(r *client.ClusterReport, masters []client.MasterInfo) {
	id, addr := r.Leader, r.Leader
	if i := slices.IndexFunc(masters, func(m client.MasterInfo) bool { return m.Leads }); i >= 0 {
		id, addr = masters[i].ID, masters[i].Addr
	}
	switch {
	case l.noLeader:
		l.add(recovery, "The cluster is responding again. The leader is "+addr)
	case !l.reported:
	case id != l.leader:
		l.add(notice, "The leader changed to "+addr)
	default:
		return
	}
	l.noLeader, l.leader, l.leaderSince = false, id, l.now
}

func (l *eventLog) recordChunkservers(r *client.ClusterReport) {
	names := map[string]string{}
	for _, s := range r.Servers {
		names[s.Server.String()] = "Chunkserver " + health.Operand(r, s)
	}
	l.members(l.servers, names)
	for _, s := range r.Servers {
		n := l.servers[s.Server.String()]
		switch {
		case s.State == "live":
			n.conditions["dead"] = false
			l.track(n.conditions, "down", false, warning, "", n.name+" is back")
			l.recordDisks(n, s, r.Disks[s.Server])
			l.recordSlowParts(n, r, s)
		case s.State == "dead": // it stays dead even if a new leader reports it as only away
			n.conditions["down"] = true
			l.track(n.conditions, "dead", true, failure, n.name+" is dead", "")
		case !reconnecting(s):
			l.track(n.conditions, "down", true, warning, n.name+" is unreachable", "")
		}
		l.recordDrain(n, r, s)
	}
}

// reconnecting reports whether a chunkserver is away, but too briefly to count as unreachable.
func reconnecting(s client.ServerReport) bool {
	return s.State == "away" && s.LastHeartbeat < minSilence
}

// recordDisks is for live chunkservers only: a new leader knows no disks of the others.
func (l *eventLog) recordDisks(n *node, s client.ServerReport, disks []client.DiskReport) {
	for _, d := range disks {
		l.track(n.conditions, "disk "+d.Dir, d.Failed, failure, n.name+": disk "+d.Dir+" failed", n.name+": disk "+d.Dir+" is healthy again")
	}
	if !s.ReadOnly || health.OutOfSpace(s) { // the failure of its last disk frees no space
		l.track(n.conditions, "full", s.ReadOnly, warning, n.name+" is full", n.name+" has free space again")
	}
}

func (l *eventLog) recordSlowParts(n *node, r *client.ClusterReport, s client.ServerReport) {
	const ended = " no longer counts as slow"
	l.track(n.conditions, "slow link", s.SlowLink != "", warning, n.name+" is slow: "+s.SlowLink, n.name+": its link"+ended)
	for _, d := range r.Disks[s.Server] {
		name := n.name + ": disk " + d.Dir
		l.track(n.conditions, "slow disk "+d.Dir, diskIsSlow(r, s.Server, d.Dir), warning, name+" is slow", name+ended)
	}
}

func (l *eventLog) recordDrain(n *node, r *client.ClusterReport, s client.ServerReport) {
	cancelled := n.name + " is no longer being drained"
	changed := l.track(n.conditions, "draining", s.Draining, notice, n.name+" is being drained", cancelled)
	if changed || s.Draining && !n.conditions["drained"] {
		l.copiesExplainedAt = l.now
	}
	if !s.Draining || drained(r, s) { // a new leader has to count first
		l.track(n.conditions, "drained", s.Draining, notice, n.name+" is drained", "")
	}
}

// recordRebalance records the progress of rebalancing. b is nil if the leader has not rebalanced.
func (l *eventLog) recordRebalance(b *client.RebalanceReport) {
	var now client.RebalanceReport
	if b != nil {
		now = *b
	}
	changed := l.track(l.cluster, "rebalance", now.Running, notice, "Rebalancing started", "Rebalancing ended")
	if !changed && !now.Running && now.Moved > 0 && now.Moved != l.rebalance.Moved && l.reported {
		changed = true
		l.add(notice, "Rebalancing moved "+count(now.Moved, "replica")+" and ended")
	}
	if l.rebalance = now; changed || now.Running {
		l.copiesExplainedAt = l.now
	}
}

// recordChunks records the counts of unreadable, corrupt and under-replicated chunks, and their
// repair.
func (l *eventLog) recordChunks(r *client.ClusterReport) {
	// Waiting for a chunkserver that has just disconnected also puts its event before those that it
	// causes.
	provisional := slices.ContainsFunc(r.Servers, reconnecting) || l.now.Sub(l.leaderSince) < newLeaderFor && !r.RepairsScanned
	trackCount := func(name string, n int64, s severity, ended string) {
		if n == 0 || !provisional {
			l.track(l.cluster, name, n > 0, s, "The cluster has "+count(n, name+" chunk"), ended)
		}
	}
	trackCount("unreadable", r.Missing+r.Waiting, failure, "All chunks are readable again")
	trackCount("corrupt", r.Corrupt, warning, "No corrupt replicas remain")

	ended := "No under-replicated chunks remain"
	if l.repairing {
		ended = "" // recordRepair reports it
	}
	trackCount("under-replicated", r.UnderReplicated, warning, ended)
	l.recordRepair(r)
}

func (l *eventLog) recordRepair(r *client.ClusterReport) {
	copied := r.Load != nil && r.Load.Copied > 0 && l.now.Sub(l.copiesExplainedAt) > copyRateLag
	switch {
	case l.repairing && r.UnderReplicated == 0:
		l.repairing = false
		l.add(recovery, "Repair finished: no under-replicated chunks remain")
	case l.repairing:
	case r.UnderReplicated > 0 && (copied || r.RepairsRunning > 0):
		l.repairing = true
		l.add(notice, "Repair started")
	case copied && r.RepairsRunning == 0: // the rate covers ten seconds, so it misses no copy
		l.add(recovery, "A short repair started and finished")
	default:
		return
	}
	l.copiesExplainedAt = l.now
}

// events renders the page of all events.
func (q *request) events(string) {
	s := q.d.monitor.latest(q.r.Context())
	q.live("events", s, q.frame("events", "Events", struct{ Kept int }{eventsKept}))
}
