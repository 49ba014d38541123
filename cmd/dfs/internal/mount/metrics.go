package mount

import (
	"errors"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"dfs/cmd/dfs/internal/daemon"
	"dfs/fusefs"
)

// mountPrefix begins the names of a mount's metrics.
const mountPrefix = "dfs_fuse_"

// mountMetrics exports a mount's metrics for -o http_listen. The port is opened before mounting, so
// that nothing gets mounted if it is taken.
type mountMetrics struct {
	mount atomic.Pointer[fusefs.Mount] // nil: not mounted yet
}

func (w *mountMetrics) CollectMetrics(to daemon.MetricSink) error {
	mount := w.mount.Load()
	if mount == nil {
		return errors.New("this mount is starting")
	}
	to.Prefix = "" // The names are complete.
	for _, m := range mount.Metrics() {
		var labels []string
		if m.Op != "" {
			labels = []string{"op", m.Op}
		}
		desc, values := to.Describe(m.Name, m.Help, labels)
		switch m.Kind {
		case fusefs.Counter:
			to.Put(prometheus.MustNewConstMetric(desc, prometheus.CounterValue, m.Value, values...))
		case fusefs.Gauge:
			to.Put(prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, m.Value, values...))
		case fusefs.Histogram:
			to.Put(prometheus.MustNewConstHistogram(desc, m.Count, m.Value, m.Buckets, values...))
		}
	}
	return mount.Health()
}
