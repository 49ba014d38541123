package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mount"
	"dfs/internal/join"
	"dfs/internal/rpc"
)

// loginTimeout is how long a mount pod retries its login. It then exits, so that kubectl describe
// shows the reason. It exceeds checkEvery, within which the controller replaces a token.
const loginTimeout = 90 * time.Second

// MountCommand returns `dfs csi mount`.
func MountCommand(env *cli.Env) *cobra.Command {
	n := &node{secrets: secretsOf(env)}
	m := mount.NewArgs()
	var linger time.Duration
	c := &cobra.Command{
		Use: "mount DIR", Short: "Log a Kubernetes node in, and run its mount", Args: cobra.ExactArgs(1),
		Long: `Log this node in with the token that the controller keeps in a Secret, unless the node already has a valid login. Then mount the directory of that login on DIR, as 'dfs mount --take-over' does. The Helm chart runs this command in the mount pod of each node.
After SIGTERM, the command serves until 'dfs csi spare' or another mount pod has taken the mount over, or until no container uses it.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			n.loginDir, n.log = env.LoginDir(), hclog.New(&hclog.LoggerOptions{Name: "login", Output: env.Err})
			n.serving = func() string { return servedAt(filepath.Clean(args[0])) }
			login, err := n.awaitLogin(cmd.Context())
			if err != nil {
				return err
			}
			if err := makeMountPoint(args[0]); err != nil {
				return err
			}
			m.SetSource(mount.MountSource(n.masters, login.Holder.Users().Path))
			return runGuard(cmd.Context(), env, m, args[0], linger)
		},
	}
	addLingerFlag(c, &linger)
	c.Flags().Func("masters", "`addresses` of the masters, separated by commas", func(list string) (err error) {
		n.masters, err = cli.ParseMasters(list)
		return err
	})
	c.Flags().StringVar(&n.name, "node-id", "", "name of this node in Kubernetes")
	c.Flags().StringVar(&n.secret, "node-secret", "", "Kubernetes Secret that holds the token for the nodes")
	c.Flags().FuncP("options", "o", "mount `options`, separated by commas", func(list string) error {
		return setOptions(m, list)
	})
	for _, name := range []string{"masters", "node-id", "node-secret"} {
		_ = c.MarkFlagRequired(name) // it fails only for an unknown flag
	}
	return c
}

// setOptions applies mount options, and refuses those with which the driver cannot keep its
// promises.
func setOptions(m *mount.Args, list string) error {
	switch err := m.SetOptions(list); {
	case err != nil:
		return err
	case m.Opts.AsyncClose:
		return errors.New("close=async is not allowed, because the mount could not recover from a crash without losing closed files")
	case m.Subdir != "" || m.Masters != "":
		return errors.New("subdir and masters are not allowed, because the driver chooses what to mount")
	}
	return nil
}

// awaitLogin retries login for loginTimeout.
func (n *node) awaitLogin(ctx context.Context) (*join.Membership, error) {
	pause, until := rpc.Backoff{First: 500 * time.Millisecond, Last: 5 * time.Second}, time.Now().Add(loginTimeout)
	for first := true; ; first = false {
		m, err := n.login(ctx)
		if err != nil && first {
			n.log.Info("waiting for a login", "error", err)
		}
		if err == nil || time.Now().After(until) || pause.Wait(ctx) != nil {
			return m, err
		}
	}
}

func makeMountPoint(dir string) error {
	// A private parent keeps the host's other users out of the volumes.
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	// Unlike MkdirAll, Mkdir sends no request to a mount that is already there.
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// SpareCommand returns `dfs csi spare`.
func SpareCommand(env *cli.Env) *cobra.Command {
	var linger time.Duration
	c := &cobra.Command{
		Use: "spare DIR", Short: "Serve a node's mount while it has no mount pod", Args: cobra.ExactArgs(1),
		Long: `Hold the connection of the mount that 'dfs csi mount' runs on DIR. When that command is stopped or killed, serve the mount with the same options and login until the next one takes it over. The Helm chart runs this command in the plug-in's pod.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return runGuard(cmd.Context(), env, mount.NewArgs(), args[0], linger)
		},
	}
	addLingerFlag(c, &linger)
	return c
}

func addLingerFlag(c *cobra.Command, linger *time.Duration) {
	c.Flags().DurationVar(linger, "linger", 0, "after SIGTERM, how long to wait for a takeover while no container uses the mount")
}

// ReadyCommand returns `dfs csi ready`.
func ReadyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ready DIR", Short: "Check that this container serves the mount on a directory", Args: cobra.ExactArgs(1),
		Long: `Exit with status 0 only if the mount on DIR is serving, and its process runs in this container. The Helm chart uses this command as the startup probe of a mount pod, so that an upgrade goes on only after the new pod has taken the mount over.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			status, err := exec.CommandContext(cmd.Context(), self, "mount", "--status", "--json", "--", args[0]).Output()
			if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
				return fmt.Errorf("the mount on %s is not serving yet; if that lasts, this container's log says why", args[0])
			}
			if err != nil {
				return err
			}
			return servedHere(status)
		},
	}
}

// servedHere returns nil if the guard that a mount's status names runs in this container. Mount
// pods share the host's PID and network namespaces, so only their mount namespaces differ.
func servedHere(status []byte) error {
	var s struct {
		Guard int `json:"guard_pid"`
	}
	if err := json.Unmarshal(status, &s); err != nil {
		return fmt.Errorf("the status of the mount: %w", err)
	}
	own, err1 := os.Readlink("/proc/self/ns/mnt")
	guards, err2 := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", s.Guard))
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if own != guards {
		return errors.New("another pod still serves the mount; if that lasts, this container's log says why")
	}
	return nil
}
