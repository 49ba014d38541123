package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/gateway/frontend"
	"dfs/gateway/web"
	"dfs/gateway/webhdfs"
	"dfs/internal/accounts"
	"dfs/internal/dfserr"
)

// Patience is the timeout of a transfer that waits for an unresponsive cluster.
const Patience = 5 * time.Minute

// Config configures a Gateway.
type Config struct {
	// Cluster is the gateway's own client. It must not use CacheNames, and its OpTimeout must be
	// Patience. The caller closes it.
	Cluster *client.Client
	// Listen is host:port. The host must be a loopback address unless HTTPS is set and the cluster
	// has certificates.
	Listen string
	// URL is the gateway's public address, including the path prefix of a reverse proxy. If it is
	// empty, the address follows from Listen. If it is set, every user must authenticate.
	URL string
	// HTTPS configures the certificate. If it is nil, requests are not encrypted.
	HTTPS *HTTPS
	// Self is the user as which the pages access files if the cluster has no certificates.
	Self client.Caller
	// Names resolves user and group names. If it is nil, the gateway uses this machine's accounts.
	Names *accounts.Names
	// Version is shown on the pages.
	Version string
	// AccessLog is the file that gets a line for each request. If it is empty, there is no log.
	AccessLog string
	// Logger may be nil.
	Logger hclog.Logger
}

// Gateway is an HTTP server. It is safe for concurrent use.
type Gateway struct {
	cfg    Config
	public *url.URL // nil without Config.URL
	// insecure means that the cluster has no certificates, so any local program can already act as
	// any user.
	insecure bool

	pages       *web.FrontEnd
	hadoop      *webhdfs.FrontEnd
	routes      []route
	scheduler   *frontend.Scheduler
	credentials *credentialCache
	origins     *http.CrossOriginProtection

	traffic *traffic
	signIns failedSignIns
	access  *accessLog // nil without Config.AccessLog

	server       *http.Server
	listener     net.Listener
	certificates *certificates // nil without HTTPS
	failed       chan error
	stop         context.CancelFunc
	tasks        sync.WaitGroup
}

// New returns a gateway that is not serving yet. Errors wrap ErrInvalid.
func New(cfg Config) (*Gateway, error) {
	if cfg.Names == nil {
		cfg.Names = accounts.System()
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	g := &Gateway{
		cfg: cfg, insecure: cfg.Cluster.Member() == "", scheduler: frontend.NewScheduler(),
		origins: http.NewCrossOriginProtection(), failed: make(chan error, 1),
	}
	host, _, err := net.SplitHostPort(cfg.Listen)
	switch {
	case err != nil:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "listen is %q: expected host:port", cfg.Listen)
	case isLoopback(host):
	case g.insecure:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "listen is %q, but the gateway of a cluster without certificates can listen on loopback only", cfg.Listen)
	case cfg.HTTPS == nil:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "listen is %q: without HTTPS a gateway can listen on loopback only, behind a reverse proxy on the same machine", cfg.Listen)
	}
	if !g.insecure && cfg.HTTPS == nil && cfg.URL == "" {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "without HTTPS the gateway must run behind a reverse proxy: set url to the proxy's public address")
	}
	if cfg.URL != "" {
		if g.public, err = parseURL(cfg.URL); err != nil {
			return nil, err
		}
		if err := g.origins.AddTrustedOrigin(g.public.Scheme + "://" + g.public.Host); err != nil {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "url: %v", err)
		}
	}
	g.traffic, g.signIns.log = newTraffic(time.Now()), cfg.Logger
	g.pages = web.New(web.Config{Cluster: cfg.Cluster, Names: cfg.Names, Version: cfg.Version, Load: g.load, Logger: cfg.Logger.Named("web")})
	g.hadoop = webhdfs.New(webhdfs.Config{Names: cfg.Names, Logger: cfg.Logger.Named("webhdfs")})
	g.credentials = newCredentialCache(cfg.Cluster.Gateway(), cfg.Names)
	g.routes = g.allRoutes()
	var protocols http.Protocols
	protocols.SetHTTP1(true) // each transfer gets its own connection and buffers
	g.server = &http.Server{
		Handler: g, Protocols: &protocols, MaxHeaderBytes: 64 << 10, DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: time.Minute, WriteTimeout: 10 * time.Minute, IdleTimeout: 2 * time.Minute, // transfers extend these
		ErrorLog: cfg.Logger.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}), // unauthenticated peers cause most of these
	}
	return g, nil
}

// parseURL parses and validates Config.URL.
func parseURL(text string) (*url.URL, error) {
	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil ||
		u.RawQuery != "" || u.Fragment != "" || u.EscapedPath() != u.Path {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "url is %q: expected an address such as https://dfs.example.org or https://example.org:8443/dfs", text)
	}
	if u.Scheme == "http" && !isLoopback(u.Hostname()) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "url is %q: expected https, because http would send secrets unencrypted", text)
	}
	u.Host, u.Path = strings.ToLower(u.Host), strings.TrimRight(u.Path, "/")
	return u, nil
}

// isLoopback reports whether host is this machine, without consulting DNS.
func isLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || ip.IsLoopback() && !ip.Is4In6() // for IPv4-mapped addresses, browsers may not send the request's origin
}

// Start listens and serves until Close. It fails if the cluster does not accept the client as a
// gateway.
func (g *Gateway) Start(ctx context.Context) (err error) {
	var lc net.ListenConfig
	if g.listener, err = lc.Listen(ctx, "tcp", g.cfg.Listen); err != nil {
		return fmt.Errorf("%w; set listen to another address", err)
	}
	l := g.listener
	if h := g.cfg.HTTPS; h != nil {
		if g.certificates, err = h.open(g.names(), g.cfg.Logger); err != nil {
			return errors.Join(err, l.Close())
		}
		l = tls.NewListener(l, &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: g.certificates.current})
	}
	if err := g.credentials.confirm(ctx, g.URL()); err != nil {
		return errors.Join(err, l.Close())
	}
	if g.cfg.AccessLog != "" {
		if g.access, err = openAccessLog(g.cfg.AccessLog, g.cfg.Logger); err != nil {
			return errors.Join(err, l.Close())
		}
	}
	ctx, g.stop = context.WithCancel(context.WithoutCancel(ctx))
	if g.access != nil {
		g.tasks.Go(func() { g.access.run(ctx) })
	}
	g.tasks.Go(func() { g.sampleTraffic(ctx) })
	g.server.BaseContext = func(net.Listener) context.Context { return ctx }
	g.tasks.Go(func() { g.pages.Run(ctx) })
	g.tasks.Go(func() { g.credentials.confirmLoop(ctx, g.URL(), g.cfg.Logger) })
	g.tasks.Go(func() {
		if err := g.server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			g.failed <- fmt.Errorf("gateway on %s: %w", g.Addr(), err)
		}
	})
	return nil
}

// Addr returns the host:port that a started gateway listens on.
func (g *Gateway) Addr() string { return g.listener.Addr().String() }

// URL returns the public address of a started gateway.
func (g *Gateway) URL() string {
	if g.public != nil {
		return g.public.String()
	}
	_, port, _ := net.SplitHostPort(g.Addr())
	return g.scheme() + "://" + net.JoinHostPort(g.names()[0], port)
}

func (g *Gateway) scheme() string {
	if g.cfg.HTTPS != nil {
		return "https"
	}
	return "http"
}

// names returns the gateway's host names. The first is the one to advertise.
func (g *Gateway) names() (names []string) {
	if g.public != nil {
		names = append(names, g.public.Hostname())
	}
	host, _, _ := net.SplitHostPort(g.cfg.Listen)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		machine, _ := os.Hostname() // falls back to localhost
		host = cmp.Or(machine, "localhost")
	}
	return append(names, host, "localhost", "127.0.0.1", "::1")
}

// CertificateEnds returns the expiry time of the certificate that a started gateway presents, or
// the zero time if it has none.
func (g *Gateway) CertificateEnds() time.Time {
	if g.certificates == nil {
		return time.Time{}
	}
	shown, _ := g.certificates.current(nil) // never fails
	return shown.Leaf.NotAfter
}

// Failed returns a channel that receives the error if the gateway stops serving unexpectedly.
func (g *Gateway) Failed() <-chan error { return g.failed }

// shutdownGrace is how long requests in progress may continue when a gateway stops.
const shutdownGrace = 5 * time.Second

// Close stops serving. It gives requests in progress a few seconds and then aborts them. A request
// that is waiting for the cluster ends when Config.Cluster is closed.
func (g *Gateway) Close() error {
	if g.stop == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	err := g.server.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = g.server.Close()
	}
	g.stop() // only after the connections are closed: an aborted change must not be reported as refused
	g.tasks.Wait()
	return err
}
