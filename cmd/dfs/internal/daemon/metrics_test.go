package daemon

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"dfs/internal/meter"
)

// gauges is a metricsSource with fixed metrics.
type gauges struct{ err error }

func (g gauges) CollectMetrics(to MetricSink) error {
	to.gauge("free_bytes", "Room", 5, "disk", "/a \"b\"\n")
	to.gauge("free_bytes", "Room", 6, "disk", "/c")
	to.counter("read_bytes_total", "Read", 7, "disk", "/\xff")
	var h meter.Histogram
	h.Observe(2 * time.Millisecond)
	h.Observe(time.Minute)
	to.histogram("sync_seconds", "Syncs", h.Times())
	return g.err
}

func TestMetricsEndpoint(t *testing.T) {
	for _, c := range []struct {
		of      gauges
		serving string
		health  int
	}{{gauges{}, "dfs_x_serving 1", http.StatusOK}, {gauges{errors.New("no master hears it")}, "dfs_x_serving 0", http.StatusServiceUnavailable}} {
		s := httptest.NewServer(MetricsEndpoint("", "dfs_x_", "0.1.0", c.of).server.Handler)
		defer s.Close()
		get := func(path string) (int, string) {
			r, err := http.Get(s.URL + path)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Body.Close()
			b, err := io.ReadAll(r.Body)
			if err != nil {
				t.Fatal(err)
			}
			return r.StatusCode, string(b)
		}
		code, text := get("/metrics")
		for _, want := range []string{
			"dfs_x_free_bytes{disk=\"/a \\\"b\\\"\\n\"} 5\n", "dfs_x_free_bytes{disk=\"/c\"} 6\n", c.serving + "\n", "go_goroutines ",
			"# TYPE dfs_x_read_bytes_total counter\ndfs_x_read_bytes_total{disk=\"/\uFFFD\"} 7\n",
			"dfs_build_info{version=", "# TYPE dfs_x_sync_seconds histogram\n",
			"{le=\"0.001\"} 0\ndfs_x_sync_seconds_bucket{le=\"0.0025\"} 1\n",
			"{le=\"10\"} 1\ndfs_x_sync_seconds_bucket{le=\"+Inf\"} 2\ndfs_x_sync_seconds_sum 60.002\n",
		} {
			if code != http.StatusOK || !strings.Contains(text, want) {
				t.Errorf("status %d, no %q in\n%s", code, want, text)
			}
		}
		if code, text := get("/healthz"); code != c.health {
			t.Errorf("healthz: %d %s", code, text)
		}
	}
}
