package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/gateway"
	"dfs/internal/dfs"
	"dfs/internal/join"
)

// GatewayCommand returns `dfs gateway`.
func GatewayCommand(env *cli.Env) *cobra.Command {
	settings := config.DefaultGateway()
	l := config.NewLayered("gateway", settings)
	c := &cobra.Command{
		Use: "gateway", Short: "Run a gateway, which serves the web UI, WebHDFS and S3", Args: cobra.NoArgs,
		Long: `Run a gateway, which serves the cluster to browsers and WebHDFS clients, and to S3 clients if s3_listen is set. The gateway is a client of the cluster. It handles each request as the user whose key or sign-in the request carries (see 'dfs key' and 'dfs web').

  dfs admin token client gw --gateway    as an administrator; prints a token
  dfs login ADDRESS -                    on the gateway's machine
  dfs gateway

The gateway serves the users that its token allows: by default all except root (see --uids and --root of 'dfs admin token'). It reads /etc/dfs/gateway.toml if that file exists. 'dfs mini' and 'dfs local up' start a gateway automatically.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := l.Load(cmd.Flags(), installedLookup(l, env, cmd.Flags())); err != nil {
				return err
			}
			log, err := Logger(env, "gateway", settings.LogSettings)
			if err != nil {
				return err
			}
			if l.Origin["memory_limit"] == "default" {
				settings.MemoryLimit = fitHeap(settings.MemoryLimit, Memory())
			}
			limitMemory(cmd.Context(), env, settings.MemoryLimit)
			limitProcs(env)
			g, err := NewGateway(cmd.Context(), env, settings, log)
			if err != nil {
				return err
			}
			go releaseMemoryWhenIdle(cmd.Context(), func() bool { return g.Transfers() == 0 })
			return serveWith(cmd.Context(), g, env.Version, log,
				pprofEndpoint(settings.Pprof, g.cluster.Member() != ""), MetricsEndpoint(settings.HTTPListen, "dfs_gateway_", env.Version, g))
		},
	}
	l.AddFlags(c.Flags())
	return c
}

// GatewayServer owns its client.
type GatewayServer struct {
	*gateway.Gateway
	cluster     *client.Client
	userMetrics bool
}

// NewGateway connects to the cluster, and constructs its gateway.
func NewGateway(ctx context.Context, env *cli.Env, s *config.Gateway, log hclog.Logger) (*GatewayServer, error) {
	opts := cli.Options{}
	if len(s.Masters) > 0 {
		opts["masters"] = strings.Join(s.Masters, ",")
	}
	where, err := cli.FindCluster(env, opts, nil)
	dir := cmp.Or(s.TLSDir, env.LoginDir())
	noLogin := fmt.Errorf("the gateway has no login in %s; as the user that runs the gateway, run 'dfs login' with a token from 'dfs admin token client NAME --gateway'",
		dir)
	if errors.Is(err, cli.ErrNoCluster) {
		return nil, noLogin
	}
	if err != nil {
		return nil, err
	}
	cluster, err := client.Dial(ctx, client.Config{
		Masters: where.Masters, LoginDir: dir, MachineDir: env.RunDir, Name: dfs.GatewayClient, OpTimeout: gateway.Patience, Logger: log.Named("client"),
		Proxy: true,
	})
	if kept, _ := join.Kept(dir, where.Masters); errors.Is(err, client.ErrNoAccess) && len(kept) == 0 {
		return nil, noLogin
	}
	if err != nil {
		return nil, env.Unreachable(where, where.DialError(err))
	}
	cfg := gateway.Config{
		Cluster: cluster, Listen: cmp.Or(s.Listen, "127.0.0.1:"+config.GatewayPort), URL: s.URL, Names: env.Names,
		Version: env.Version, Logger: log, AccessLog: s.AccessLog,
		S3:    gateway.S3{Listen: s.S3Listen, Root: s.S3Root, Domain: s.S3Domain},
		S3Web: gateway.S3Web{CORSOrigins: s.S3CORSOrigins, PublicBuckets: s.S3PublicBuckets},
		Self:  client.Caller{UID: env.IDs.UID, GID: env.IDs.GID, Groups: env.IDs.Groups},
	}
	encrypted := cluster.Member() != ""
	if s.HTTPS == "on" || s.HTTPS == "auto" && (encrypted || s.Cert != "" || s.Key != "") {
		cfg.HTTPS = &gateway.HTTPS{CertFile: s.Cert, KeyFile: s.Key, Dir: dir}
		if encrypted {
			cfg.Listen = cmp.Or(s.Listen, ":"+config.GatewayHTTPSPort)
		}
	}
	g, err := gateway.New(cfg)
	if err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return &GatewayServer{g, cluster, s.UserMetrics == "on"}, nil
}

// Addr returns the gateway's URL, for the log.
func (g *GatewayServer) Addr() string { return g.URL() }

// Wait implements Server.
func (g *GatewayServer) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case err := <-g.Failed():
		return err
	}
}

// Close stops serving, and ends the session.
func (g *GatewayServer) Close() error { return errors.Join(g.Gateway.Close(), g.cluster.Close()) }

// CollectMetrics sends the gateway's metrics to a sink.
func (g *GatewayServer) CollectMetrics(s MetricSink) error {
	s.gauge("transfers", "Downloads and uploads in progress", float64(g.Transfers()))
	m := g.Metrics()
	s.gauge("transfers_idle", "Transfers that released their buffer because their connection is idle", float64(m.IdleTransfers))
	s.gauge("requests_waiting", "Requests that are waiting for a free transfer slot", float64(m.WaitingRequests))
	s.counter("failed_sign_ins_total", "Requests with an invalid or expired key or token", m.FailedSignIns)
	s.counter("sent_bytes_total", "Bytes of response bodies sent to authenticated users", m.Total.Sent)
	s.counter("received_bytes_total", "Bytes of request bodies received from authenticated users", m.Total.Received)
	s.counter("s3_copied_bytes_total", "Bytes of S3 multipart uploads that were written a second time", m.S3CopiedBytes)
	for _, r := range m.Requests {
		s.histogram("request_duration_seconds", "Latency of HTTP requests, up to the end of the response", r.Times, "op", r.Op, "code", r.Code)
	}
	if g.userMetrics { // Only the operator can decide that the scrapers may learn these names.
		for _, u := range m.Users {
			s.counter("user_requests_total", "Requests by user and key", u.Requests, "user", u.User, "key", u.Key)
			s.counter("user_sent_bytes_total", "Bytes of response bodies sent, by user and key", u.Sent, "user", u.User, "key", u.Key)
			s.counter("user_received_bytes_total", "Bytes of request bodies received, by user and key", u.Received, "user", u.User, "key", u.Key)
		}
	}
	if ends := g.CertificateEnds(); !ends.IsZero() {
		s.certificate("https", ends)
	}
	if !g.Serving() {
		return errors.New("this gateway cannot reach a master")
	}
	return nil
}
