package mount

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/join"
	"dfs/internal/mountguard"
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

A mount is two processes: a guard, and a worker that serves the file system. With --restart, the guard replaces its worker with the binary that is installed now. With --take-over, this process becomes the guard. Programs that use the mount see a pause of about a second, and keep their open files and locks.

Examples:
  dfs mount -d /mnt/dfs
  dfs mount -d -o ro 192.0.2.1:7400:/datasets /mnt/datasets
  dfs mount --restart /mnt/dfs`

// Command returns `dfs mount`.
func Command(env *cli.Env) *cobra.Command {
	m := NewArgs()
	var list []string
	var restart, status, asJSON bool
	long := Description + "\n\nOptions of -o, separated by commas:\n"
	for _, o := range MountOptionHelp {
		long += fmt.Sprintf("  %-22s %s\n", o.Name, o.Usage)
	}
	c := &cobra.Command{
		Use: "mount [-d] [-o OPTIONS] [MASTERS[:/DIR]] DIR", Short: "Mount the cluster as a file system", Long: long, Args: cobra.RangeArgs(1, 2),
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if restart || status || asJSON {
				return manage(cmd, env, args, restart, status, asJSON)
			}
			for _, o := range list {
				if err := m.SetOptions(o); err != nil {
					return err
				}
			}
			if m.sourced = len(args) == 2; m.sourced {
				m.SetSource(args[0])
			}
			m.Dir = args[len(args)-1]
			if cmd.Flags().Changed("log-level") { // as an option, it also applies to inherited settings
				m.options = append(m.options, "log_level="+m.logLevel)
			}
			return m.run(cmd.Context(), env)
		},
	}
	c.Flags().StringArrayVarP(&list, "options", "o", nil, "mount options, separated by commas")
	c.Flags().BoolVarP(&m.Background, "daemon", "d", false, "run in the background, and return once the mount is ready")
	c.Flags().StringVar(&m.logLevel, "log-level", m.logLevel, "log level: error, warn, info, debug or trace")
	c.Flags().StringVar(&m.logFile, "log-file", "", "file to which a background mount logs instead of syslog")
	c.Flags().BoolVar(&restart, "restart", false, "replace the worker of the mount on DIR with the installed binary, under running programs")
	c.Flags().BoolVar(&m.takeOver, "take-over", false, "take the mount on DIR over from its process, under running programs; without MASTERS, keep its options and add those of -o; with MASTERS, use only the options given, and mount if nothing is mounted")
	c.Flags().BoolVar(&status, "status", false, "print the version and the processes of the mount on DIR; fail unless it serves")
	c.Flags().BoolVar(&asJSON, "json", false, "with --restart or --status, print JSON")
	return c
}

func (m *Args) run(ctx context.Context, env *cli.Env) error {
	if env.Getenv(readyVariable) != "" {
		return m.serveDaemon(ctx, env)
	}
	if err := m.check(); err != nil {
		return err
	}
	if _, err := m.logger(io.Discard); err != nil {
		return err
	}
	if !m.takeOver || m.sourced {
		where, err := m.cluster(env)
		if err != nil {
			return err
		}
		env.AnnounceCluster(ctx, where)
	}
	if m.Background {
		return m.spawn(ctx, env)
	}
	return m.guard(ctx, env, env.Err, func(notice string) {
		fmt.Fprintf(env.Err, "%s%s is mounted; press Ctrl-C to unmount it\n", notice, m.Dir)
	})
}

// logger returns the mount's logger.
func (m *Args) logger(to io.Writer) (hclog.Logger, error) {
	level, err := cli.LogLevel(m.logLevel)
	if err != nil {
		return nil, &cli.UsageError{Text: "mount: " + err.Error()}
	}
	return hclog.New(&hclog.LoggerOptions{Name: "mount", Level: level, Output: to}), nil
}

// followLinks returns the directory to which a path leads, because unmounting follows no link. It
// asks nothing of a file system that is mounted there, which may be dead.
func followLinks(dir string) string {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return dir // Mounting reports the error.
	}
	defer unix.Close(fd)
	if target, err := os.Readlink(fmt.Sprint("/proc/self/fd/", fd)); err == nil {
		return target
	}
	return dir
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

// guard runs the mount's guard, and calls ready with a notice for the user, which may be empty. It
// returns after an external unmount, or unmounts and returns when ctx ends.
func (m *Args) guard(ctx context.Context, env *cli.Env, logTo io.Writer, ready func(notice string)) error {
	dir, err := filepath.Abs(m.Dir)
	if err != nil {
		return err
	}
	old, err := m.findPredecessor(ctx, dir)
	if err != nil {
		return err
	}
	dir = followLinks(dir)
	if log, ok := logTo.(*logFile); ok && strings.HasPrefix(log.path, dir+"/") {
		return errors.New("the log file is below the mount point; write it to another file system")
	}
	log, err := m.logger(logTo)
	if err != nil {
		return err
	}
	served := false
	cfg := mountguard.Config{
		Hold: fusefs.HoldConnection, RunDir: env.RunDir, WorkerArgs: []string{dir}, Stderr: logTo, Leave: m.leave, Logger: log,
		KeepGroup: m.isHelper,
		Ready: func(notice string) {
			served = true
			ready(notice)
		},
	}
	if m.Background {
		defer logHangups(log)()
	} else if m.leave == nil {
		cfg.Idle = func() error { return idle(ctx, dir) }
	}
	if old != nil {
		cfg.TakeOver = &mountguard.TakeOver{From: old.Guard, Spare: m.spare, Settings: func(was []byte) ([]byte, error) {
			s, err := m.succeed(env, dir, was)
			if resettable, ok := log.(hclog.OutputResettable); ok && err == nil && m.Background && m.logFile == "" { // it may have inherited a log file
				var to io.Writer
				if to, err = backgroundLog(s.LogFile); err == nil {
					err = resettable.ResetOutput(&hclog.LoggerOptions{Output: to})
				}
			}
			if err == nil {
				err = os.Chdir("/") // The working directory may be on the mount, and would keep it busy.
			}
			return encodeSettings(s, err)
		}}
	} else if cfg.Settings, err = encodeSettings(m.settings(env, dir)); err != nil {
		return err
	}
	if os.Geteuid() == 0 && env.RunDir != "" {
		_ = join.MakePublicDir(env.RunDir) // The guard does without its socket there.
	}
	if err = mountguard.Run(ctx, cfg); err != nil && served && m.Background { // no terminal gets the error
		log.Error("the mount has failed", "dir", dir, "error", err)
	}
	return err
}
