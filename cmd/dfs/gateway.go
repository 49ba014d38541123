package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"dfs/client"
	"dfs/gateway"
	"dfs/internal/join"
)

func gatewayCommand(env *environ) *cobra.Command {
	settings := defaultGateway()
	l := newLayeredConfig("gateway", settings)
	c := &cobra.Command{
		Use: "gateway", Short: "Run a gateway: the web page, and WebHDFS", Args: cobra.NoArgs,
		Long: `A gateway serves a cluster to browsers and to programs that speak WebHDFS. It is a client of the cluster, and asks as the user whose key is shown ('dfs key', 'dfs web').

  dfs admin token client gw --gateway    as an administrator
  dfs login ADDRESS -                    on the gateway's machine, with that token
  dfs gateway

It serves the users of that token: all but root, unless --uids or --root say otherwise. It reads /etc/dfs/gateway.toml if that exists. 'dfs mini' and 'dfs local up' run one by themselves.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := l.load(cmd.Flags(), l.installedLookup(env, cmd.Flags())); err != nil {
				return err
			}
			log, err := env.logger("gateway", settings.logSettings)
			if err != nil {
				return err
			}
			limitMemory(cmd.Context(), env, settings.MemoryLimit)
			g, err := newGateway(cmd.Context(), env, settings, log)
			if err != nil {
				return err
			}
			go releaseMemoryWhenIdle(cmd.Context(), func() bool { return g.Transfers() == 0 })
			return serveWith(cmd.Context(), g, env.version, log,
				pprofEndpoint(settings.Pprof), metricsEndpoint(settings.HTTPListen, "dfs_gateway_", env.version, g))
		},
	}
	l.addFlags(c.Flags())
	return c
}

// gatewayServer owns its client.
type gatewayServer struct {
	*gateway.Gateway
	cluster     *client.Client
	userMetrics bool
}

// newGateway connects to the cluster, and constructs its gateway.
func newGateway(ctx context.Context, env *environ, s *gatewaySettings, log hclog.Logger) (*gatewayServer, error) {
	opts := options{}
	if len(s.Masters) > 0 {
		opts["masters"] = strings.Join(s.Masters, ",")
	}
	where, err := findCluster(env, opts, nil)
	dir := cmp.Or(s.TLSDir, env.loginDir())
	noLogin := fmt.Errorf("the gateway has no login in %s: as the user who runs it, type 'dfs login' with a token from 'dfs admin token client NAME --gateway'",
		dir)
	if errors.Is(err, errNoCluster) {
		return nil, noLogin
	}
	if err != nil {
		return nil, err
	}
	cluster, err := client.Dial(ctx, client.Config{
		Masters: where.masters, LoginDir: dir, MachineDir: env.runDir, Name: "dfs gateway", OpTimeout: gateway.Patience, Logger: log.Named("client"),
	})
	if kept, _ := join.Kept(dir, where.masters); errors.Is(err, client.ErrNoAccess) && len(kept) == 0 {
		return nil, noLogin
	}
	if err != nil {
		return nil, env.unreachable(where, where.dialError(err))
	}
	cfg := gateway.Config{
		Cluster: cluster, Listen: cmp.Or(s.Listen, "127.0.0.1:"+gatewayPort), URL: s.URL, Names: env.names,
		Version: env.version, Logger: log, AccessLog: s.AccessLog,
		Self: client.Caller{UID: env.ids.uid, GID: env.ids.gid, Groups: env.ids.groups},
	}
	encrypted := cluster.Member() != ""
	if s.HTTPS == "on" || s.HTTPS == "auto" && (encrypted || s.Cert != "" || s.Key != "") {
		cfg.HTTPS = &gateway.HTTPS{CertFile: s.Cert, KeyFile: s.Key, Dir: dir}
		if encrypted {
			cfg.Listen = cmp.Or(s.Listen, ":"+gatewayHTTPSPort)
		}
	}
	g, err := gateway.New(cfg)
	if err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return &gatewayServer{g, cluster, s.UserMetrics == "on"}, nil
}

// Addr returns the gateway's URL, for the log.
func (g *gatewayServer) Addr() string { return g.URL() }

func (g *gatewayServer) wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case err := <-g.Failed():
		return err
	}
}

// Close stops serving, and ends the session.
func (g *gatewayServer) Close() error { return errors.Join(g.Gateway.Close(), g.cluster.Close()) }

func (g *gatewayServer) collectMetrics(s metricSink) error {
	s.gauge("transfers", "Downloads and uploads under way", float64(g.Transfers()))
	m := g.Metrics()
	s.gauge("transfers_idle", "Transfers that have given up their buffer because their connection moves nothing", float64(m.IdleTransfers))
	s.gauge("requests_waiting", "Requests that wait for a place to transfer a file", float64(m.WaitingRequests))
	s.counter("failed_sign_ins_total", "Requests with a key or token that is wrong or has ended", m.FailedSignIns)
	s.counter("sent_bytes_total", "Bodies of responses to known users", m.Total.Sent)
	s.counter("received_bytes_total", "Bodies of requests of known users", m.Total.Received)
	for _, r := range m.Requests {
		s.histogram("request_duration_seconds", "HTTP requests, until their response has ended", r.Times, "op", r.Op, "code", r.Code)
	}
	if g.userMetrics { // Only the operator can decide that the scrapers may learn these names.
		for _, u := range m.Users {
			s.counter("user_requests_total", "Requests by user and key", u.Requests, "user", u.User, "key", u.Key)
			s.counter("user_sent_bytes_total", "Bodies of responses by user and key", u.Sent, "user", u.User, "key", u.Key)
			s.counter("user_received_bytes_total", "Bodies of requests by user and key", u.Received, "user", u.User, "key", u.Key)
		}
	}
	if ends := g.CertificateEnds(); !ends.IsZero() {
		s.certificate("https", ends)
	}
	if !g.Serving() {
		return errors.New("no master answers this gateway")
	}
	return nil
}
