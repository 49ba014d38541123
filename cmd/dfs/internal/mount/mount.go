package mount

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/fusefs"
	"dfs/internal/join"
)

// MakeMountPoint creates dir, unless it exists or has a dead mount, and returns its absolute path.
func MakeMountPoint(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	if os.Geteuid() == 0 { // other users must be able to reach what root mounts
		if err := join.MakePublicDir(filepath.Dir(dir)); err != nil {
			return "", err
		}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil && !fusefs.IsDead(err) && !errors.Is(err, os.ErrExist) {
		return "", err
	}
	return dir, nil
}

// Description is the help of `dfs mount`, without the list of options.
const Description = `Mount the cluster on DIR, through FUSE. MASTERS is a comma-separated list of host:port, and defaults to the current cluster. Append :/DIR to mount only that directory of the cluster.

Examples:
  dfs mount -d /mnt/dfs
  dfs mount -d -o ro 192.0.2.1:7400:/datasets /mnt/datasets`

// Command returns `dfs mount`.
func Command(env *cli.Env) *cobra.Command {
	m := NewArgs()
	var list []string
	long := Description + "\n\nOptions of -o, separated by commas:\n"
	for _, o := range MountOptionHelp {
		long += fmt.Sprintf("  %-22s %s\n", o.Name, o.Usage)
	}
	c := &cobra.Command{
		Use: "mount [-d] [-o OPTIONS] [MASTERS[:/DIR]] DIR", Short: "Mount the cluster as a file system", Long: long, Args: cobra.RangeArgs(1, 2),
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, o := range list {
				if err := m.SetOptions(o); err != nil {
					return err
				}
			}
			if len(args) == 2 {
				m.SetSource(args[0])
			}
			m.Dir = args[len(args)-1]
			return m.run(cmd.Context(), env)
		},
	}
	c.Flags().StringArrayVarP(&list, "options", "o", nil, "mount options, separated by commas")
	c.Flags().BoolVarP(&m.Background, "daemon", "d", false, "run in the background, and return once the mount is ready")
	c.Flags().StringVar(&m.logLevel, "log-level", m.logLevel, "log level: error, warn, info, debug or trace")
	c.Flags().StringVar(&m.logFile, "log-file", "", "file to which a background mount logs instead of syslog")
	return c
}

func (m *Args) run(ctx context.Context, env *cli.Env) error {
	daemon.TuneMountRuntime(ctx, env)
	if env.Getenv(readyVariable) != "" {
		return m.serveDaemon(ctx, env)
	}
	where, err := m.cluster(env)
	if err != nil {
		return err
	}
	env.AnnounceCluster(ctx, where)
	if m.Background {
		return m.spawn(ctx, env)
	}
	return m.serve(ctx, env, env.Err, func(notice string) {
		fmt.Fprintf(env.Err, "%s%s is mounted; press Ctrl-C to unmount it\n", notice, m.Dir)
	})
}

// cluster returns the cluster to mount.
func (m *Args) cluster(env *cli.Env) (cli.Target, error) {
	if m.Masters == "" {
		return cli.FindCluster(env, cli.Options{}, nil)
	}
	if _, err := cli.ParseMasters(m.Masters); err != nil {
		return cli.Target{}, &cli.UsageError{Text: "mount: " + err.Error()}
	}
	where, err := cli.FindCluster(env, cli.Options{"masters": m.Masters}, nil)
	where.Source = "the mount's source" // fstab's term
	return where, err
}

// serve mounts the cluster and calls ready with a notice for the user, which may be empty. It
// returns after an external unmount, or unmounts and returns when ctx ends.
func (m *Args) serve(ctx context.Context, env *cli.Env, logTo io.Writer, ready func(notice string)) (err error) {
	level, err := cli.LogLevel(m.logLevel)
	if err != nil {
		return &cli.UsageError{Text: "mount: " + err.Error()}
	}
	m.Opts.Logger = hclog.New(&hclog.LoggerOptions{Name: "mount", Level: level, Output: logTo})
	where, err := m.cluster(env)
	if err != nil {
		return err
	}
	var watched mountMetrics
	if m.HTTPListen != "" {
		address, stop, err := daemon.MetricsEndpoint(m.HTTPListen, mountPrefix, env.Version, &watched).Start(ctx, m.Opts.Logger)
		if err != nil {
			return err
		}
		defer stop()
		m.Opts.Logger.Info("serving HTTP", "for", "http_listen", "address", address)
	}
	a, err := m.Attach(ctx, where)
	if err != nil {
		return err
	}
	watched.mount.Store(a.mount)
	notice := ""
	if a.dialErr != nil {
		notice = fmt.Sprintf("%v; programs that use %s will block until the cluster is reachable\n", a.dialErr, m.Dir)
	}
	ready(notice)
	select {
	case <-a.mount.Done():
	case <-ctx.Done():
	}
	return a.Detach(context.WithoutCancel(ctx))
}
