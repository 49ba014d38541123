package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
)

// Credentials obtains and keeps the controller's login, where the environment does not provide one.
type Credentials interface {
	// AddFlags adds flags to 'dfs csi controller'. Without them, the other methods do nothing.
	AddFlags(*pflag.FlagSet)
	// Login leaves a login in loginDir. The controller calls it before each attempt to dial, and
	// shows its error to users.
	Login(ctx context.Context, masters []string, loginDir string, log hclog.Logger) error
	// Keep runs from the successful dial until ctx ends.
	Keep(ctx context.Context, c *client.Client, log hclog.Logger)
	// KubernetesID identifies the Kubernetes cluster, or returns "". The controller calls it and
	// the methods below concurrently.
	KubernetesID(ctx context.Context) (string, error)
	// VolumeHolders returns the name of a PersistentVolume that still needs the volume with an id.
	// If there is none, it returns the times of creation of those that have the id, by name.
	VolumeHolders(ctx context.Context, id string) (holder string, due map[string]time.Time, err error)
	// SnapshotHolders does the same for a snapshot and the VolumeSnapshotContents.
	SnapshotHolders(ctx context.Context, id string) (holder string, due map[string]time.Time, err error)
}

// Command returns `dfs csi`. credentials may be nil.
func Command(env *cli.Env, credentials Credentials) *cobra.Command {
	c := &cobra.Command{Use: "csi", Short: "Run the storage driver for Kubernetes (experimental)"}
	cli.OnlySubcommands(env, c)
	c.AddCommand(controllerCommand(env, credentials), nodeCommand(env))
	return c
}

// options are the flags that the controller and the plug-in share.
type options struct {
	driver, socket string
	log            config.LogSettings
}

func (o *options) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.driver, "driver-name", "csi.dfs", "name of the driver in Kubernetes; each cluster of dfs needs its own")
	f.StringVar(&o.log.HTTPListen, "http-listen", "", "host:port on which to serve /healthz and /metrics, without authentication; /healthz shows why the program is not ready")
	f.StringVar(&o.log.LogLevel, "log-level", "info", "log level: "+cli.LogLevels)
	f.StringVar(&o.log.LogFormat, "log-format", "auto", "log format: text, json or auto")
}

var driverName = regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$`)

// logger checks the options, and returns the program's logger.
func (o *options) logger(env *cli.Env) (hclog.Logger, error) {
	if !driverName.MatchString(o.driver) {
		return nil, cli.Usagef("--driver-name %.100q: expected a domain name of at most 63 characters, in lower case", o.driver)
	}
	log, err := daemon.Logger(env, "csi", o.log)
	if err != nil {
		return nil, cli.Usagef("%v", err)
	}
	return log, nil
}

// readiness says why a program is not ready, for /healthz.
type readiness func() error

func (r readiness) CollectMetrics(daemon.MetricSink) error { return r() }

// endpoint is a Unix socket with its services.
type endpoint struct {
	socket   string
	register func(*grpc.Server)
}

// serve opens the endpoints in order, and serves them until ctx ends or one of them fails.
func (o *options) serve(ctx context.Context, env *cli.Env, log hclog.Logger, ready readiness, endpoints ...endpoint) error {
	serving, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	for _, e := range endpoints {
		stop, err := serveSocket(ctx, e.socket, log, fail, e.register)
		if err != nil {
			return err
		}
		defer stop()
	}
	if o.log.HTTPListen != "" {
		_, stop, err := daemon.MetricsEndpoint(o.log.HTTPListen, "dfs_csi_", env.Version, ready).Start(ctx, log)
		if err != nil {
			return err
		}
		defer stop()
	}
	log.Info("serving", "socket", o.socket, "driver", o.driver, "version", env.Version)
	if <-serving.Done(); ctx.Err() != nil {
		return nil
	}
	return context.Cause(serving)
}

func controllerCommand(env *cli.Env, credentials Credentials) *cobra.Command {
	var o options
	var masters, dir, loginDir string
	c := &cobra.Command{
		Use: "controller --masters ADDRESSES --socket FILE", Short: "Create, resize, snapshot and delete volumes", Args: cobra.NoArgs,
		Long: `Serve CSI's controller service to the sidecars of Kubernetes. The Helm chart runs this command.
The controller needs a provisioner's login, from 'dfs admin token client NAME --root --path DIR --provisioner', and keeps its volumes in DIR. Until it has connected to the cluster, it answers each call with the reason.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if masters == "" || o.socket == "" {
				return cli.Usagef("csi controller: --masters and --socket are required")
			}
			addrs, err := cli.ParseMasters(masters)
			if err != nil {
				return cli.Usagef("--masters: %v", err)
			}
			root, err := dfs.CleanLimit(dir)
			if err != nil || dir != "" && root == "" {
				return cli.Usagef("--path %.200q: expected the absolute path of a directory other than /", dir)
			}
			log, err := o.logger(env)
			if err != nil {
				return err
			}
			cfg := client.Config{
				Masters: addrs, LoginDir: cmp.Or(loginDir, env.LoginDir()), MachineDir: env.RunDir,
				Name: "dfs csi controller", Caller: &client.Caller{}, Logger: log.Named("client"),
			}
			ctl := newController(log)
			if credentials != nil {
				ctl.kubernetes, ctl.volumeHolders, ctl.snapshotHolders = credentials.KubernetesID, credentials.VolumeHolders, credentials.SnapshotHolders
			}
			ctl.connect(func(ctx context.Context) (*store, error) {
				if credentials != nil {
					if err := credentials.Login(ctx, addrs, cfg.LoginDir, log); err != nil {
						return nil, err
					}
				}
				return openStore(ctx, cfg, root)
			}, func(ctx context.Context, c *client.Client) {
				if credentials != nil {
					credentials.Keep(ctx, c, log)
				}
			})
			ctl.tasks.Go(ctl.watchLogin)
			err = o.serve(cmd.Context(), env, log, ctl.ready, endpoint{o.socket, func(s *grpc.Server) {
				spec.RegisterIdentityServer(s, identity{name: o.driver, version: env.Version})
				spec.RegisterControllerServer(s, ctl)
			}})
			return errors.Join(err, ctl.close())
		},
	}
	c.Flags().StringVar(&masters, "masters", "", "addresses of the masters, separated by commas")
	c.Flags().StringVar(&o.socket, "socket", "", "Unix socket on which to serve")
	c.Flags().StringVar(&dir, "path", "", "directory of the cluster for the volumes (default: that of the login)")
	c.Flags().StringVar(&loginDir, "login-dir", "", "directory that has the login (default: that of 'dfs login')")
	o.addFlags(c.Flags())
	if credentials != nil {
		credentials.AddFlags(c.Flags())
	}
	return c
}

// openStore dials a cluster, and checks that the login can manage the directory. root may be "" if
// the login has a directory.
func openStore(ctx context.Context, cfg client.Config, root string) (*store, error) {
	s := &store{root: root}
	login, findErr := join.Find(ctx, cfg.Network, cfg.LoginDir, cfg.Masters)
	if login != nil {
		s.root, s.member = cmp.Or(root, login.Holder.Users().Path), login.Holder.Identity().ID
	}
	c, err := client.Dial(ctx, cfg)
	if errors.Is(err, client.ErrNoAccess) {
		return nil, fmt.Errorf("the cluster refuses the controller: %s (%w)", s.newTokenAdvice(), err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; check the addresses of the masters, and that this pod can reach them", err)
	}
	if s.c, err = c, findErr; err == nil {
		err = s.setUp(ctx, login)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return s, nil
}

// setUp checks the login, which may be nil, and prepares the directory.
func (s *store) setUp(ctx context.Context, login *join.Membership) error {
	if login != nil {
		if who := login.Holder.Identity(); !who.Provisioner && who.Role != auth.Admin {
			return fmt.Errorf("%s %s is not a provisioner: %s", who.Role, who.ID, s.newTokenAdvice())
		}
	}
	if s.root == "" {
		return errors.New("the login is not confined to a directory: name one for the volumes with --path")
	}
	if _, err := s.c.Stat(ctx, s.root+"/."); err != nil {
		return fmt.Errorf("cannot use the directory for the volumes; if it is missing, run 'dfs mkdir -p %s' as an administrator (%w)", s.root, err)
	}
	return s.makeLayout(ctx)
}

func nodeCommand(env *cli.Env) *cobra.Command {
	var o options
	var noRegister bool
	n := &node{timeout: mountTimeout, unpublished: make(chan struct{}, 1)}
	c := &cobra.Command{
		Use: "node --node-id NAME --mount-dir DIR", Short: "Bind volumes from the node's mount into pods", Args: cobra.NoArgs,
		Long: `Serve CSI's node service to the kubelet. The Helm chart runs this command on every node.
DIR must be where 'dfs mount' has mounted the controller's directory. The plug-in has no login and no state, so it can restart at any time. If the mount is lost and made again, the plug-in binds the new one for all pods. It needs root, and Linux 5.12 or later.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if n.id == "" || !filepath.IsAbs(n.mountDir) || !filepath.IsAbs(n.kubeletDir) {
				return cli.Usagef("csi node: --node-id and --mount-dir are required, and directories must be absolute paths")
			}
			log, err := o.logger(env)
			if err != nil {
				return err
			}
			if o.socket, err = filepath.Abs(cmp.Or(o.socket, filepath.Join(n.kubeletDir, "plugins", o.driver, "csi.sock"))); err != nil {
				return err
			}
			n.driver, n.log = o.driver, log
			kubelet := &registration{driver: o.driver, socket: o.socket, log: log}
			endpoints := []endpoint{{o.socket, func(s *grpc.Server) {
				spec.RegisterIdentityServer(s, identity{name: o.driver, version: env.Version})
				spec.RegisterNodeServer(s, n)
			}}}
			if !noRegister {
				endpoints = append(endpoints, endpoint{filepath.Join(n.kubeletDir, "plugins_registry", o.driver+"-reg.sock"), kubelet.register})
			}
			var wg sync.WaitGroup
			defer wg.Wait()
			ctx, cancel := context.WithCancel(cmd.Context())
			defer cancel()
			wg.Go(func() { n.keepBound(ctx) })
			wg.Go(func() { n.keepReleased(ctx) })
			return o.serve(ctx, env, log, kubelet.check, endpoints...)
		},
	}
	c.Flags().StringVar(&n.id, "node-id", "", "name of this node in Kubernetes")
	c.Flags().StringVar(&n.mountDir, "mount-dir", "", "mount point of the controller's directory")
	c.Flags().StringVar(&n.kubeletDir, "kubelet-dir", "/var/lib/kubelet", "the kubelet's directory, which must have the same path as on the host")
	c.Flags().StringVar(&o.socket, "socket", "", "Unix socket on which to serve (default: plugins/DRIVER/csi.sock in the kubelet's directory)")
	c.Flags().BoolVar(&noRegister, "no-register", false, "do not register with the kubelet")
	o.addFlags(c.Flags())
	return c
}
