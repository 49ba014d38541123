package fusefs

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
)

// MetricKind is the type of a Metric, by its name in Prometheus.
type MetricKind string

// The kinds of metrics.
const (
	Counter   MetricKind = "counter"
	Gauge     MetricKind = "gauge"
	Histogram MetricKind = "histogram"
)

// Metric is one series of a mount, as docs/reference/metrics.md lists them. None names a file or a
// user.
type Metric struct {
	Name, Help string
	Kind       MetricKind
	Op         string  // the value of the label "op"; empty if there is no label
	Value      float64 // for a histogram, the sum in seconds

	// For a histogram: the number of events, and the cumulative counts by upper bound in seconds.
	Count   uint64
	Buckets map[float64]uint64
}

// Metrics returns the mount's metrics; the series of one name are adjacent. It never waits for the
// cluster, and is safe for concurrent use.
func (m *Mount) Metrics() []Metric { return m.server.metrics() }

// Health returns an error while the mount has not reached its cluster, or no master answers.
// The text names no address. It never waits, and is safe for concurrent use.
func (m *Mount) Health() error {
	switch {
	case !m.server.hasBegun():
		return errors.New("this mount has not connected to its cluster yet")
	case m.server.backend.Away():
		return errors.New("no master is responding to this mount")
	}
	return nil
}

func (s *Server) metrics() []Metric {
	var counts, failures, seconds, latencies []Metric
	for kind, name := range opNames {
		op := &s.stats.ops[kind]
		t := op.latency.Times()
		n, sum := t.Count(), t.Sum.Seconds()
		if n == 0 {
			continue
		}
		counts = append(counts, Metric{
			Name: "dfs_fuse_ops_total", Help: "FUSE requests completed.",
			Kind: Counter, Op: name, Value: float64(n),
		})
		failures = append(failures, Metric{
			Name: "dfs_fuse_op_errors_total", Help: "FUSE requests that returned an error.",
			Kind: Counter, Op: name, Value: float64(op.failed.Load()),
		})
		seconds = append(seconds, Metric{Name: "dfs_fuse_op_seconds_total", Help: "Total time spent serving FUSE requests.", Kind: Counter, Op: name, Value: sum})
		latencies = append(latencies, Metric{
			Name: "dfs_fuse_op_duration_seconds", Help: "Latency of FUSE requests.",
			Kind: Histogram, Op: name, Value: sum, Count: uint64(n), Buckets: t.UpTo(),
		})
	}
	all := slices.Concat(counts, failures, seconds, latencies)
	add := func(name string, kind MetricKind, help string, value float64) {
		all = append(all, Metric{Name: "dfs_fuse_" + name, Help: help, Kind: kind, Value: value})
	}
	s.mu.Lock()
	files, inFlight := len(s.files), len(s.running)
	s.mu.Unlock()
	pending, contact := client.Pending{}, client.Contact{Silence: time.Since(s.stats.begun)}
	if s.hasBegun() {
		pending, contact = s.backend.Pending(), s.backend.Contact()
	}
	add("read_bytes_total", Counter, "Bytes read from files.", float64(s.stats.readBytes.Load()))
	add("written_bytes_total", Counter, "Bytes written to files.", float64(s.stats.writtenBytes.Load()))
	add("requests_in_flight", Gauge, "FUSE requests in progress.", float64(inFlight))
	add("open_files", Gauge, "Open files.", float64(files))
	add("open_directories", Gauge, "Open directories.", float64(s.dirs.count()))
	add("guard_calls_total", Counter, "Calls to the guard process, most of which drop cached pages or set a length.", float64(s.notifier.Calls()))
	add("uptime_seconds", Gauge, "Time since the file system was mounted.", time.Since(s.saved.mountedAt).Seconds())
	add("restarts_total", Counter, "Planned replacements of the mount's worker, including takeovers.", float64(s.saved.header.Get(headerRestarts)))
	add("recoveries_total", Counter, "Recoveries after the mount's worker has died.", float64(s.saved.header.Get(headerRecoveries)))
	add("unreported_losses", Gauge, "Files whose writes have died with a worker, and whose writer has not been told.", float64(s.losses.count.Load()))
	add("state_file_bytes", Gauge, "Size of the state file from which the next worker would continue.", float64(s.saved.file.Size()))
	add("inodes", Gauge, "Inodes that the kernel caches.", float64(s.attrs.Count()))
	add("max_inodes", Gauge, "Number of cached inodes above which the mount starts evicting them.", float64(s.evictor.Limit))
	add("pending_bytes", Gauge, "Written bytes that the chunkservers have not acknowledged yet.", float64(pending.Bytes))
	add("pending_changes", Gauge, "Write-back changes to directories and small files that the masters have not committed yet.", float64(pending.Changes))
	add("master_calls_total", Counter, "Calls to the masters, including retries, but without keep-alive messages.", float64(contact.Calls))
	add("master_silence_seconds", Gauge, "How long the mount has been waiting for a reply from a master.", contact.Silence.Seconds())
	add("sessions_lost_total", Counter, "Sessions that expired at the masters and lost their locks.", float64(contact.LostSessions))
	add("witness_failures_total", Counter, "Attempts to close a small file that not all masters have logged.", float64(contact.WitnessFailures))
	return all
}

// processMetrics returns the metrics about the process that /.dfs/stats includes.
func processMetrics() []Metric {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	all := []Metric{
		{Name: "go_goroutines", Help: "Goroutines of the mount's process.", Kind: Gauge, Value: float64(runtime.NumGoroutine())},
		{Name: "go_memstats_heap_inuse_bytes", Help: "Heap bytes in use.", Kind: Gauge, Value: float64(m.HeapInuse)},
	}
	if fds, err := os.ReadDir("/proc/self/fd"); err == nil {
		all = append(all, Metric{Name: "process_open_fds", Help: "Open file descriptors of the mount's process.", Kind: Gauge, Value: float64(len(fds))})
	}
	return all
}

// statsText is the content of /.dfs/stats, in Prometheus' text format.
func (s *Server) statsText() string {
	var b strings.Builder
	last := ""
	for _, m := range append(s.metrics(), processMetrics()...) {
		if m.Name != last {
			last = m.Name
			fmt.Fprintf(&b, "# HELP %s %s\n# TYPE %s %s\n", m.Name, m.Help, m.Name, m.Kind)
		}
		labels, value := "", strconv.FormatFloat(m.Value, 'f', -1, 64)
		if m.Op != "" {
			labels = fmt.Sprintf("{op=%q}", m.Op)
		}
		if m.Kind != Histogram {
			fmt.Fprintf(&b, "%s%s %s\n", m.Name, labels, value)
			continue
		}
		for _, bound := range slices.Sorted(maps.Keys(m.Buckets)) {
			fmt.Fprintf(&b, "%s_bucket{op=%q,le=\"%v\"} %d\n", m.Name, m.Op, bound, m.Buckets[bound])
		}
		fmt.Fprintf(&b, "%s_bucket{op=%q,le=\"+Inf\"} %d\n", m.Name, m.Op, m.Count)
		fmt.Fprintf(&b, "%s_sum%s %s\n%s_count%s %d\n", m.Name, labels, value, m.Name, labels, m.Count)
	}
	return b.String()
}
