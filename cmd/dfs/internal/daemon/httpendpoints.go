package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"dfs/cmd/dfs/internal/config"
	"dfs/internal/hosts"
	"dfs/internal/localuser"
)

// httpEndpoint is an auxiliary HTTP server of a daemon.
type httpEndpoint struct {
	key     string // the configuration key of the address
	address string // "" disables the endpoint
	server  *http.Server
	private bool // serve only root and the daemon's user
}

// pprofEndpoint serves Go's profiles. They expose the daemon's memory and can load it heavily, so
// they are served on loopback only. A cluster without TLS does not serve them to other users.
func pprofEndpoint(address string, encrypted bool) httpEndpoint {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return httpEndpoint{"pprof", address, &http.Server{Handler: mux, ReadHeaderTimeout: httpReadTimeout}, !encrypted}
}

// MetricsEndpoint serves /metrics for Prometheus, and /healthz, which answers 503 while the server
// is not serving. Its address may face the network without authentication: add no other route here.
func MetricsEndpoint(address, prefix, version string, of metricsSource) httpEndpoint {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector{of, prefix, version}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	check := func() error { return of.CollectMetrics(MetricSink{prefix, func(prometheus.Metric) {}}) }
	if cheap, ok := of.(interface{ checkServing() error }); ok {
		check = cheap.checkServing
	}
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, _ *http.Request) {
		if err := check(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	return httpEndpoint{"http_listen", address, limitedServer(mux), false}
}

// announcingServer logs the addresses of its HTTP endpoints only after it has started, so that a
// startup error is the first thing in the log.
type announcingServer struct {
	Server
	announcements []func()
}

func (a *announcingServer) Start(ctx context.Context) error {
	err := a.Server.Start(ctx)
	for _, say := range a.announcements {
		if err == nil {
			say()
		}
	}
	return err
}

// Start serves the endpoint until the caller calls stop, and returns the listen address.
func (p httpEndpoint) Start(ctx context.Context, log hclog.Logger) (address string, stop func(), err error) {
	if err := config.ListenRule(p.key, false)(p.address); err != nil {
		return "", nil, fmt.Errorf("%s: %w", p.key, err)
	}
	var lc net.ListenConfig
	if p.private {
		lc.SetMultipathTCP(false) // A connection could outlive the socket that names its user.
	}
	l, err := hosts.Try(ctx, lc.Listen, "tcp", p.address)
	if err != nil {
		return "", nil, fmt.Errorf("%s: cannot listen on %s: %w", p.key, p.address, opCause(err))
	}
	if p.private {
		l = localuser.TrustedOnly(l)
	}
	done := make(chan error, 1)
	go func() { done <- p.server.Serve(l) }()
	return l.Addr().String(), func() {
		if err := p.server.Close(); err != nil {
			log.Debug("cannot close the HTTP server", "error", err)
		}
		if err := <-done; !errors.Is(err, http.ErrServerClosed) {
			log.Warn("HTTP server failed", "for", p.key, "error", err)
		}
	}, nil
}

// serveWith is like serve, and also runs the given HTTP endpoints.
func serveWith(ctx context.Context, s Server, version string, log hclog.Logger, pages ...httpEndpoint) error {
	told := &announcingServer{Server: s}
	for _, p := range pages {
		if p.address == "" {
			continue
		}
		address, stop, err := p.Start(ctx, log)
		if err != nil {
			return err
		}
		defer stop()
		told.announcements = append(told.announcements, func() { log.Info("serving HTTP", "for", p.key, "address", address) })
	}
	return Serve(ctx, told, version, log)
}
