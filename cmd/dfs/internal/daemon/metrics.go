package daemon

import (
	"errors"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"dfs/client"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/onclient/health"
	"dfs/master"
)

// metricsSource is a server that exports Prometheus metrics.
type metricsSource interface {
	// CollectMetrics sends the current value of each metric to a sink, and returns an error if the
	// server is not serving. Unauthenticated callers see the labels, and /healthz shows the error's
	// text, so neither may name files, users or clients, unless a setting asks for it.
	CollectMetrics(to MetricSink) error
}

// collector adapts a metricsSource to Prometheus. The server's own metrics begin with prefix.
type collector struct {
	source  metricsSource
	prefix  string
	version string
}

// Describe sends no descriptors, because the set of metrics depends on the server's state.
func (c collector) Describe(chan<- *prometheus.Desc) {}

// Collect is called for each scrape.
func (c collector) Collect(metrics chan<- prometheus.Metric) {
	to := MetricSink{c.prefix, func(m prometheus.Metric) { metrics <- m }}
	to.gauge("serving", "1 if the server is serving, otherwise 0", oneIf(c.source.CollectMetrics(to) == nil))
	to.common().gauge("build_info", "Always 1; the label is the software version", 1, "version", c.version)
}

// MetricSink receives metrics and adds prefix to their names. Labels are name-value pairs.
type MetricSink struct {
	Prefix string
	Put    func(prometheus.Metric)
}

// common returns a sink for the metrics that have the same name in every kind of server.
func (s MetricSink) common() MetricSink { return MetricSink{"dfs_", s.Put} }

// Describe splits labels into a metric's descriptor and its label values.
func (s MetricSink) Describe(name, help string, labels []string) (*prometheus.Desc, []string) {
	var names, values []string
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, strings.ToValidUTF8(labels[i+1], "\uFFFD"))
	}
	return prometheus.NewDesc(s.Prefix+name, help, names, nil), values
}

func (s MetricSink) gauge(name, help string, value float64, labels ...string) {
	desc, values := s.Describe(name, help, labels)
	s.Put(prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, values...))
}

func (s MetricSink) counter(name, help string, value int64, labels ...string) {
	desc, values := s.Describe(name, help, labels)
	s.Put(prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(value), values...))
}

func (s MetricSink) histogram(name, help string, t meter.Times, labels ...string) {
	desc, values := s.Describe(name, help, labels)
	s.Put(prometheus.MustNewConstHistogram(desc, uint64(t.Count()), t.Sum.Seconds(), t.UpTo(), values...))
}

// calls emits the RPC metrics that every server has.
func (s MetricSink) calls(t *meter.Totals) {
	for _, c := range t.Calls {
		s.common().histogram("rpc_duration_seconds", "Latency of RPCs, by method and result code", c.Times, "method", c.Method, "code", c.Code)
	}
	for reason, n := range t.Refused {
		s.common().counter("rpc_refused_total", "RPCs and writes that were refused, by reason", n, "reason", reason)
	}
}

func (s MetricSink) certificate(role string, ends time.Time) {
	s.common().gauge("certificate_expiry_timestamp_seconds", "Unix time at which the certificate expires", float64(ends.Unix()), "role", role)
}

func oneIf(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

// CollectMetrics sends the master's metrics to a sink.
func (m MasterServer) CollectMetrics(to MetricSink) error {
	c := m.Counts()
	to.calls(&c.Totals)
	to.counter("client_calls_total", "Client RPCs, by kind: look (reads metadata) or change", c.Looks, "kind", "look")
	to.counter("client_calls_total", "Client RPCs, by kind: look (reads metadata) or change", c.Changes, "kind", "change")
	to.counter("read_bytes_total", "Bytes that clients read from inline files", c.Read)
	to.counter("written_bytes_total", "Bytes that clients wrote to inline files", c.Written)
	to.counter("leader_changes_total", "Number of times that this master became the leader", c.Reigns)
	to.counter("repaired_bytes_total", "Bytes of replicas that this master had chunkservers copy", c.Repaired)
	to.counter("state_records_read_total", "Metadata records that queries and background work read from the store", c.RecordsRead)
	to.histogram("commit_duration_seconds", "Latency of metadata changes, until a quorum has stored them and they are applied", c.Commits)
	to.gauge("leader", "1 if this master is the leader, otherwise 0", oneIf(m.Leads()))
	if c.Open {
		to.gauge("state_bytes", "Size of the metadata's keys and values, excluding old versions", float64(c.State))
		to.gauge("intent_bytes", "Changes and small files that this master has logged, and that are not committed yet", float64(c.IntentBytes))
		to.gauge("disk_free_bytes", "Free space on the master's disk", float64(c.DiskFree))
	}
	if !c.CertificateEnds.IsZero() {
		to.certificate("master", c.CertificateEnds)
	}
	f, err := m.Figures()
	if err != nil {
		return publicReason(err)
	}
	to.gauge("applied_index", "Raft index of the last applied change", float64(f.Applied))
	to.gauge("leads", "1 if this master is the leader, which is the only master that exports cluster-wide metrics", oneIf(f.Leads))
	if !f.Leads {
		return nil
	}
	to.gauge("inodes", "Number of files, directories and links", float64(f.Inodes))
	to.gauge("chunks", "Number of chunks", float64(f.Chunks))
	to.gauge("data_bytes", "Total length of all files", float64(f.Bytes))
	to.gauge("capacity_bytes", "Total disk capacity of the live chunkservers", float64(f.Capacity))
	to.gauge("free_bytes", "Total free space of the live chunkservers", float64(f.Free))
	to.gauge("chunkservers", "Chunkservers by state", float64(f.Live), "state", "live")
	to.gauge("chunkservers", "Chunkservers by state", float64(f.Away), "state", "away")
	to.gauge("chunkservers", "Chunkservers by state", float64(f.Dead), "state", "dead")
	if f.Counted { // before the first count, a zero would clear an alert
		to.gauge("chunks_under_replicated", "Chunks that have fewer replicas than their replication factor", float64(f.UnderReplicated))
		to.gauge("chunks_missing", "Chunks without a good replica", float64(f.Missing))
		to.gauge("chunks_corrupt", "Chunks that have a corrupt replica", float64(f.Corrupt))
		to.gauge("chunks_waiting", "Chunks whose good replicas are all on chunkservers that are away", float64(f.Waiting))
	}
	to.gauge("repairs_running", "Replica copies in progress", float64(f.Repairs))
	to.gauge("safe_mode", "1 while the master is in safe mode, after its start or at an administrator's request", oneIf(f.SafeMode))
	to.gauge("sessions", "Number of client sessions", float64(f.Sessions))
	for id, entries := range f.Lag {
		to.gauge("follower_lag_entries", "Raft log entries by which a follower lags behind the leader", float64(entries), "node", id)
	}
	if !f.Backup.IsZero() {
		to.gauge("last_backup_timestamp_seconds", "Unix time of the newest backup", float64(f.Backup.UnixMilli())/1000)
	}
	to.risks(f)
	return publicReason(to.fromReport(f))
}

// fromReport emits the metrics that come from the cluster report, among them what `dfs admin
// health` would find. The alert rules use that.
func (s MetricSink) fromReport(f master.Figures) error {
	report, err := client.ReportFrom(f.Report)
	if err != nil {
		return err
	}
	s.storage(report, f.Counted)
	masters := client.MastersFrom(f.Masters)
	for _, m := range masters {
		s.gauge("impaired", "1 if the master is slow or cut off", oneIf(m.Impaired != ""), "node", m.ID, "master", m.Addr, "evidence", m.Impaired)
	}
	for _, server := range report.Servers {
		s.gauge("slow_link", "1 if the chunkserver's link is slow", oneIf(server.SlowLink != ""), "server", server.Server.String(),
			"chunkserver", server.Addr, "evidence", server.SlowLink)
		var disks []string
		for _, d := range health.SlowDisks(report, server.Server) {
			disks = append(disks, d.Dir+": "+d.Evidence)
		}
		s.gauge("slow_server_disks", "Slow disks of the chunkserver", float64(len(disks)), "server", server.Server.String(),
			"chunkserver", server.Addr, "evidence", strings.Join(disks, "; "))
	}
	verdict := health.Judge(report, masters, time.Now())
	for _, row := range health.Findings() {
		s.gauge("health_finding", "0 unless 'dfs admin health' has this finding, and otherwise its extent", float64(verdict.Extent(row.Name)), "finding", row.Name)
	}
	return nil
}

// storage emits the metrics of classes, coded data and storage policies.
func (s MetricSink) storage(r *client.ClusterReport, counted bool) {
	for _, c := range r.Classes {
		s.gauge("class_chunkservers", "Live chunkservers of the class", float64(c.LiveServers), "class", c.Name)
		s.gauge("class_used_bytes", "Space that is used on the live chunkservers of the class", float64(c.Used), "class", c.Name)
		s.gauge("class_free_bytes", "Free space of the live chunkservers of the class", float64(c.Free), "class", c.Name)
		if counted {
			s.gauge("chunks_outside_class", "Chunks of the class that have a replica or a fragment in another", float64(c.OutsideChunks), "class", c.Name)
		}
	}
	c := r.Coding
	s.gauge("coded_chunks", "Number of erasure-coded chunks", float64(c.Chunks))
	s.gauge("coded_bytes", "Total length of the erasure-coded chunks", float64(c.Bytes))
	s.gauge("fragment_bytes", "Total length of the fragments of the erasure-coded chunks", float64(c.FragmentBytes))
	if counted {
		s.gauge("chunks_degraded", "Erasure-coded chunks that lack a good fragment", float64(c.Degraded))
	}
	for kind, n := range map[string]int64{"encode": c.Encodes, "decode": c.Decodes, "rebuild": c.Rebuilds} {
		s.counter("conversions_total", "Conversions of erasure-coded chunks that this leader has completed, by kind", n, "kind", kind)
	}
	s.gauge("policies", "Number of storage policies", float64(r.Policies.Policies))
	for _, state := range health.PolicyStates(r.Policies) {
		s.gauge("policy_bytes", "File data under storage policies, by state", float64(state.Bytes), "state", state.Name)
	}
}

// checkServing answers the health check without building the cluster's report.
func (m MasterServer) checkServing() error { return publicReason(m.CheckServing()) }

// publicReason tells an unauthenticated caller why a master is not serving. err may be nil.
func publicReason(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, dfserr.ErrNotLeader):
		return errors.New("this master does not know of a leader")
	default: // The cause of a failure can quote metadata, so only the log has it.
		return errors.New("this master is starting or has failed")
	}
}

// risks emits the leader's counts of conditions that endanger data or availability.
func (s MetricSink) risks(f master.Figures) {
	r := f.Risks
	s.gauge("masters", "Masters in the cluster", float64(r.Masters))
	s.gauge("masters_down", "Masters that the leader cannot reach", float64(r.MastersDown))
	s.gauge("masters_diverged", "Masters whose metadata differs from another master's", float64(r.MastersDiverged))
	s.gauge("chunkservers_writable", "Chunkservers that accept new data", float64(r.Writable))
	s.gauge("chunkservers_full", "Live chunkservers without free space", float64(r.Full))
	s.gauge("chunkserver_partitions", "Pairs of chunkservers that cannot reach each other", float64(r.Partitions))
	s.gauge("min_replicas", "Replicas that a write needs (the setting min_replicas)", float64(r.MinReplicas))
	s.gauge("slow_disks", "Disks that are much slower than the others", float64(r.SlowDisks))
	s.gauge("clients_without_group_limit", "Clients that are limited to some users but not to their groups", float64(r.AnyGroupClients))
	s.gauge("quotas_nearly_full", "Directories that have used at least 90% of a quota", float64(r.QuotasNearlyFull))
	s.gauge("seed_bytes", "Closed small files that the masters keep until chunkservers can store them", float64(f.SeedBytes))
	s.gauge("snapshots", "Snapshots of all directories", float64(f.Snapshots))
	s.gauge("snapshots_deleting", "Deleted snapshots whose space has not all been freed yet", float64(f.SnapshotsDeleting))
	s.gauge("snapshot_retained_bytes", "Estimate of the file data that only snapshots keep", float64(f.SnapshotBytes))
	s.gauge("snapshot_schedules_failing", "Snapshot schedules that have failed several times in a row", float64(r.SnapshotSchedulesFailing))
	s.gauge("mirrors", "Directories that are copies of directories in other clusters", float64(f.Report.GetMirrors().GetCopies()))
	s.gauge("mirror_lag_seconds", "The greatest lag of those copies", float64(f.Report.GetMirrors().GetLagNs())/1e9)
	s.gauge("backup_scheduled", "1 if the leader writes a backup every hour", oneIf(r.BackupScheduled))
	s.gauge("backup_failed", "1 if the leader's last hourly backup failed", oneIf(r.BackupFailed))
	s.gauge("backup_on_master_disk", "1 if the only recent backups are on the leader's own disk", oneIf(r.BackupOnMasterDisk))
	if f.Counted {
		s.gauge("chunks_in_one_rack", "Chunks with all replicas in one rack", float64(r.OneRack))
	}
}

func (s *chunkServer) CollectMetrics(to MetricSink) error {
	f := s.Figures()
	to.calls(&f.Totals)
	to.counter("read_bytes_total", "Bytes that clients read from this chunkserver", f.Read)
	to.counter("written_bytes_total", "Bytes that clients wrote to this chunkserver's replicas, as primary or secondary", f.Stored)
	to.counter("primary_written_bytes_total", "Bytes that clients wrote with this chunkserver as primary; the sum over the cluster counts each byte once", f.Written)
	to.counter("copied_bytes_total", "Bytes copied from other chunkservers for repair, drain and rebalance", f.Copied)
	to.histogram("small_write_duration_seconds", "Latency of writes of up to 64 KiB, until the primary acknowledges them", f.SmallWrites)
	to.counter("serving_lease_lapses_total", "Number of times that the serving lease expired because the leader was unreachable", f.Lapses)
	to.counter("prefetched_bytes_total", "Bytes that this chunkserver read ahead of scans in idle disk time", f.Prefetched)
	to.gauge("write_backlog_bytes", "Written bytes that wait in memory for their disks", float64(f.WriteBacklog))
	to.counter("scrubbed_bytes_total", "Bytes that the scrubber read to verify checksums", f.Scrubbed)
	to.counter("scrub_errors_total", "Replicas that the scrubber found corrupt or unreadable", f.ScrubErrors)
	to.counter("degraded_reads_total", "Ranges of erasure-coded chunks that this chunkserver reconstructed for clients", f.DegradedReads)
	to.counter("reconstructed_bytes_total", "Bytes of fragments that this chunkserver reconstructed for reads, repairs and decodes", f.Reconstructed)
	to.counter("fragment_sent_bytes_total", "Bytes of fragments that this chunkserver sent to other chunkservers", f.FragmentBytesSent)
	if f.ClockOffset != nil {
		to.common().gauge("clock_offset_seconds", "Offset of this server's clock from the leader's; positive if it is ahead", f.ClockOffset.Seconds())
	}
	for _, d := range f.Disks {
		to.counter("disk_errors_total", "Failed writes and syncs, excluding those that failed for lack of space", d.Errors, "disk", d.Name)
		to.histogram("fsync_duration_seconds", "Latency of replica syncs", f.Syncs[d.Name], "disk", d.Name)
		to.gauge("disk_capacity_bytes", "Capacity of the disk", float64(d.Capacity), "disk", d.Name)
		to.gauge("disk_free_bytes", "Free space on the disk, excluding the reserve", float64(d.Free), "disk", d.Name)
		to.gauge("disk_used_bytes", "Space that replicas use on the disk", float64(d.Used), "disk", d.Name)
		to.gauge("disk_dead_bytes", "Overwritten data on the disk, which counts as free until a compaction frees it", float64(d.Dead), "disk", d.Name)
		to.gauge("disk_failed", "1 if the disk has failed and receives no more writes", oneIf(d.Failed != nil), "disk", d.Name)
		to.gauge("replicas", "Number of replicas on the disk", float64(d.Replicas), "disk", d.Name)
	}
	if s.member != nil {
		_, until := s.member.Holder.Validity()
		to.gauge("certificate_expiry_timestamp_seconds", "Unix time at which the certificate expires", float64(until.Truncate(time.Second).Unix()))
		to.certificate("chunkserver", until)
	}
	if !f.Serving {
		return errors.New("this chunkserver has no contact with a master")
	}
	return nil
}
