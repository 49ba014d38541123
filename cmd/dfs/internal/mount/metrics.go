package mount

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"dfs/cmd/dfs/internal/daemon"
	"dfs/fusefs"
)

// mountPrefix begins the names of a mount's metrics.
const mountPrefix = "dfs_fuse_"

// mountMetrics exports a mount's metrics for -o http_listen.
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

// metricsEndpoint is a worker's endpoint for -o http_listen.
type metricsEndpoint struct {
	args    *Args
	watched mountMetrics

	cancel   context.CancelFunc // ends keepStarting; may be nil
	starting sync.WaitGroup
	close    func() // nil until the endpoint serves
}

func (e *metricsEndpoint) start(ctx context.Context) error {
	m := e.args
	if m.HTTPListen == "" {
		return nil
	}
	address, stop, err := daemon.MetricsEndpoint(m.HTTPListen, mountPrefix, m.version, &e.watched).Start(ctx, m.Opts.Logger)
	if err == nil {
		e.close = stop
		m.Opts.Logger.Info("serving HTTP", "for", "http_listen", "address", address)
	}
	return err
}

// listenRetry is the time between a successor's attempts to open its port.
const listenRetry = 5 * time.Second

// keepStarting is start for a successor, whose programs must not suffer if the port is taken. It
// returns a notice for the user then.
func (e *metricsEndpoint) keepStarting(ctx context.Context) (notice string) {
	err := e.start(ctx)
	if err == nil {
		return ""
	}
	notice = fmt.Sprintf("%v; the mount keeps trying\n", err)
	e.args.Opts.Logger.Warn("cannot serve metrics; the mount keeps trying", "error", err)
	ctx, e.cancel = context.WithCancel(ctx)
	e.starting.Go(func() {
		for err != nil {
			select {
			case <-time.After(listenRetry):
				err = e.start(ctx)
			case <-ctx.Done():
				return
			}
		}
	})
	return notice
}

func (e *metricsEndpoint) stop() {
	if e.cancel != nil {
		e.cancel()
	}
	if e.starting.Wait(); e.close != nil {
		e.close()
	}
}
