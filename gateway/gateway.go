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
	"dfs/gateway/door"
	"dfs/gateway/web"
	"dfs/gateway/webhdfs"
	"dfs/internal/accounts"
	"dfs/internal/dfserr"
)

// Patience is for how long a transfer waits for a cluster that does not answer.
const Patience = 5 * time.Minute

// Config says how a gateway serves.
type Config struct {
	// Cluster is the gateway's own client, without CacheNames and with Patience as its OpTimeout.
	// It stays the caller's to close.
	Cluster *client.Client
	// Listen is host:port. Only HTTPS for a cluster with certificates is served elsewhere than on
	// loopback.
	Listen string
	// URL is the address at which people reach the gateway, with the path that a proxy puts in
	// front; "": as Listen says. With a URL, nobody's word counts for who he is.
	URL string
	// HTTPS has the certificate; nil: requests are not encrypted.
	HTTPS *HTTPS
	// Self is whom the pages show the tree to where the cluster has no certificates.
	Self client.Caller
	// Names are those of users and groups; nil: this machine's.
	Names *accounts.Names
	// Version is shown on the pages.
	Version string
	// AccessLog is the file that gets a line for each request; "": there is none.
	AccessLog string
	// Logger may be nil.
	Logger hclog.Logger
}

// Gateway is an HTTP server. It is safe for concurrent use.
type Gateway struct {
	cfg    Config
	public *url.URL // nil without Config.URL
	// insecure says that every program of this machine can ask the cluster as anybody in any case.
	insecure bool

	pages       *web.FrontEnd
	hadoop      *webhdfs.FrontEnd
	routes      []route
	scheduler   *door.Scheduler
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

// New returns a gateway that does not serve yet. Errors wrap ErrInvalid.
func New(cfg Config) (*Gateway, error) {
	if cfg.Names == nil {
		cfg.Names = accounts.System()
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	g := &Gateway{cfg: cfg, insecure: cfg.Cluster.Member() == "", scheduler: door.NewScheduler(), origins: http.NewCrossOriginProtection(), failed: make(chan error, 1)}
	host, _, err := net.SplitHostPort(cfg.Listen)
	switch {
	case err != nil:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "listen is %q: want host:port", cfg.Listen)
	case isLoopback(host):
	case g.insecure:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "listen is %q, and the cluster has no certificates: its gateway listens on loopback only", cfg.Listen)
	case cfg.HTTPS == nil:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "listen is %q: without HTTPS a gateway listens on loopback only, for a proxy on its machine", cfg.Listen)
	}
	if !g.insecure && cfg.HTTPS == nil && cfg.URL == "" {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "without HTTPS the gateway is for a proxy: set url to the address at which people reach that")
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
	protocols.SetHTTP1(true) // a transfer has a connection, and its buffers, to itself
	g.server = &http.Server{
		Handler: g, Protocols: &protocols, MaxHeaderBytes: 64 << 10, DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: time.Minute, WriteTimeout: 10 * time.Minute, IdleTimeout: 2 * time.Minute, // transfers move them on
		ErrorLog: cfg.Logger.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}), // strangers cause most of these
	}
	return g, nil
}

// parseURL reads Config.URL.
func parseURL(text string) (*url.URL, error) {
	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" || u.EscapedPath() != u.Path {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "url is %q: want an address such as https://dfs.example.org or https://example.org:8443/dfs", text)
	}
	if u.Scheme == "http" && !isLoopback(u.Hostname()) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "url is %q: want https, or secrets would cross the network for all to read", text)
	}
	u.Host, u.Path = strings.ToLower(u.Host), strings.TrimRight(u.Path, "/")
	return u, nil
}

// isLoopback reports whether a host is this machine, whatever a name server says.
func isLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || ip.IsLoopback() && !ip.Is4In6() // of which browsers may not say where a request comes from
}

// Start listens, and serves until Close. It fails when the cluster does not take the client for a
// gateway.
func (g *Gateway) Start(ctx context.Context) (err error) {
	var lc net.ListenConfig
	if g.listener, err = lc.Listen(ctx, "tcp", g.cfg.Listen); err != nil {
		return fmt.Errorf("%w; the setting listen chooses another address", err)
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

// URL returns the address at which people reach a started gateway.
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

// names returns by which names the gateway is reached; the first is the one to tell people.
func (g *Gateway) names() (names []string) {
	if g.public != nil {
		names = append(names, g.public.Hostname())
	}
	host, _, _ := net.SplitHostPort(g.cfg.Listen)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		machine, _ := os.Hostname() // without one, localhost is all that is known
		host = cmp.Or(machine, "localhost")
	}
	return append(names, host, "localhost", "127.0.0.1", "::1")
}

// CertificateEnds returns when the certificate ends that a started gateway shows; zero: it shows
// none.
func (g *Gateway) CertificateEnds() time.Time {
	if g.certificates == nil {
		return time.Time{}
	}
	shown, _ := g.certificates.current(nil) // never fails
	return shown.Leaf.NotAfter
}

// Failed gets the error by which the gateway has stopped serving.
func (g *Gateway) Failed() <-chan error { return g.failed }

// shutdownGrace is for how long requests under way may go on when a gateway stops.
const shutdownGrace = 5 * time.Second

// Close stops serving. Requests under way get some seconds, and are then cut; one that waits for
// the cluster ends when its client is closed.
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
	g.stop() // only now: a change that is cut must not be answered as one that was refused
	g.tasks.Wait()
	return err
}
