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
	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3"
	"dfs/gateway/internal/web"
	"dfs/gateway/internal/webhdfs"
	"dfs/internal/accounts"
	"dfs/internal/dfserr"
	"dfs/internal/hosts"
	"dfs/internal/rpc"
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
	// S3 configures the S3 endpoint, which is off by default.
	S3 S3
	// S3Web has the settings of that endpoint for web applications.
	S3Web S3Web
	// Self is the user as which the pages access files for root and the gateway's own user, if the
	// cluster has no certificates.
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
	// insecure means that the cluster has no certificates, so the kernel names the user of a
	// request without a key.
	insecure bool

	pages       *web.FrontEnd
	hadoop      *webhdfs.FrontEnd
	s3          *s3.FrontEnd // nil without S3.Listen
	routes      []route
	scheduler   *frontend.Scheduler
	buckets     *frontend.Buckets
	credentials *credentialCache
	origins     *http.CrossOriginProtection

	traffic *traffic
	signIns failedSignIns
	access  *accessLog // nil without Config.AccessLog

	server       *http.Server
	listener     net.Listener
	s3Server     *http.Server // nil without S3.Listen
	s3Listener   net.Listener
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
		buckets: &frontend.Buckets{Root: cmp.Or(cfg.S3.Root, DefaultS3Root)},
		origins: http.NewCrossOriginProtection(), failed: make(chan error, 2),
	}
	err := g.checkListen("listen", cfg.Listen)
	if err != nil {
		return nil, err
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
	cfg.Cluster.ReportUsers(g.traffic.busiestUsers)
	g.pages = web.New(web.Config{Cluster: cfg.Cluster, Names: cfg.Names, Version: cfg.Version, Load: g.load, S3URL: g.S3URL, Logger: cfg.Logger.Named("web")})
	g.hadoop = webhdfs.New(webhdfs.Config{Names: cfg.Names, Logger: cfg.Logger.Named("webhdfs")})
	g.credentials = newCredentialCache(cfg.Cluster.Gateway(), cfg.Names)
	g.routes = g.allRoutes()
	g.server = g.newServer(g)
	if cfg.S3.Listen != "" {
		if err := g.newS3(); err != nil {
			return nil, err
		}
	}
	return g, nil
}

// checkListen validates the address in the setting with the given name.
func (g *Gateway) checkListen(name, address string) error {
	host, _, err := net.SplitHostPort(address)
	switch {
	case err != nil:
		return dfserr.Errorf(dfserr.ErrInvalid, "%s is %q: expected host:port", name, address)
	case isLoopback(host):
	case g.insecure:
		return dfserr.Errorf(dfserr.ErrInvalid, "%s is %q, but the gateway of a cluster without certificates can listen on loopback only", name, address)
	case g.cfg.HTTPS == nil:
		return dfserr.Errorf(dfserr.ErrInvalid, "%s is %q: without HTTPS a gateway can listen on loopback only, behind a reverse proxy on the same machine", name, address)
	}
	return nil
}

func (g *Gateway) newServer(h http.Handler) *http.Server {
	var protocols http.Protocols
	protocols.SetHTTP1(true) // each transfer gets its own connection and buffers
	return &http.Server{
		Handler: h, ConnContext: withConnUser, Protocols: &protocols, MaxHeaderBytes: 64 << 10, DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: time.Minute, WriteTimeout: 10 * time.Minute, IdleTimeout: 2 * time.Minute, // transfers extend these

		MaxHeaderValueCount: 2500, // each key in S3's 2 KB of metadata is a header

		ErrorLog: g.cfg.Logger.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}), // unauthenticated peers cause most of these
	}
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
func (g *Gateway) Start(ctx context.Context) error {
	if err := g.open(ctx); err != nil {
		for _, l := range []net.Listener{g.listener, g.s3Listener} {
			if l != nil {
				err = errors.Join(err, l.Close())
			}
		}
		return err
	}
	ctx, g.stop = context.WithCancel(context.WithoutCancel(ctx))
	if g.access != nil {
		g.tasks.Go(func() { g.access.run(ctx) })
	}
	g.tasks.Go(func() { g.sampleTraffic(ctx) })
	g.tasks.Go(func() { g.pages.Run(ctx) })
	g.tasks.Go(func() { g.credentials.confirmLoop(ctx, g.URL(), g.cfg.Logger) })
	g.tasks.Go(func() { g.accept(ctx, g.server, g.listener) })
	if g.s3Server != nil {
		g.tasks.Go(func() { g.accept(ctx, g.s3Server, g.s3Listener) })
		g.cfg.Logger.Info("serving S3", "url", g.S3URL())
	}
	return nil
}

// open does the steps of Start that can fail.
func (g *Gateway) open(ctx context.Context) (err error) {
	var lc net.ListenConfig
	if g.insecure {
		lc.SetMultipathTCP(false) // A connection could outlive the socket that names its user.
	}
	if g.listener, err = hosts.Try(ctx, lc.Listen, "tcp", g.cfg.Listen); err != nil {
		return fmt.Errorf("%w; set listen to another address", err)
	}
	if g.s3Server != nil {
		if g.s3Listener, err = hosts.Try(ctx, lc.Listen, "tcp", g.cfg.S3.Listen); err != nil {
			return fmt.Errorf("%w; set s3_listen to another address", err)
		}
		g.credentials.master = g.cfg.Cluster.Gateway().WithS3(g.S3URL()) // the port is known only now
	}
	if h := g.cfg.HTTPS; h != nil {
		if g.certificates, err = h.open(append(g.names(), g.s3Names()...), g.cfg.Logger); err != nil {
			return err
		}
	}
	if err := g.credentials.confirm(ctx, g.URL()); err != nil {
		return err
	}
	if g.cfg.AccessLog != "" {
		g.access, err = openAccessLog(g.cfg.AccessLog, g.cfg.Logger)
	}
	return err
}

// accept serves the connections of a listener until the server is closed.
func (g *Gateway) accept(ctx context.Context, server *http.Server, l net.Listener) {
	l = shortQueues{rpc.SpareDescriptors(l, g.cfg.Logger)}
	if g.certificates != nil {
		l = tls.NewListener(l, &tls.Config{
			MinVersion: tls.VersionTLS12, GetCertificate: g.certificates.current,
			DynamicRecordSizingDisabled: true, // Hadoop's positioned read takes only the first record
		})
	}
	server.BaseContext = func(net.Listener) context.Context { return ctx }
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		g.failed <- fmt.Errorf("gateway on %s: %w", l.Addr(), err)
	}
}

// Addr returns the host:port that a started gateway listens on.
func (g *Gateway) Addr() string { return g.listener.Addr().String() }

// URL returns the public address of a started gateway.
func (g *Gateway) URL() string {
	if g.public != nil {
		return g.public.String()
	}
	return g.scheme() + "://" + net.JoinHostPort(g.names()[0], portOf(g.Addr()))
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
	return append(names, hostOf(g.cfg.Listen), "localhost", "127.0.0.1", "::1")
}

// hostOf returns the name at which clients reach a listen address.
func hostOf(listen string) string {
	host, _, _ := net.SplitHostPort(listen)
	if isWildcard(listen) {
		machine, _ := os.Hostname() // falls back to localhost
		host = cmp.Or(machine, "localhost")
	}
	return host
}

func isWildcard(listen string) bool {
	host, _, _ := net.SplitHostPort(listen)
	return host == "" || net.ParseIP(host).IsUnspecified()
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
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
	var closing errgroup.Group
	for _, server := range []*http.Server{g.server, g.s3Server} {
		if server == nil {
			continue
		}
		closing.Go(func() error {
			if err := server.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
				return err
			}
			return server.Close()
		})
	}
	err := closing.Wait()
	g.stop() // only after the connections are closed: an aborted change must not be reported as refused
	g.tasks.Wait()
	return err
}
