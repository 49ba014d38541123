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
	"syscall"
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
	var options []string
	c := &cobra.Command{
		Use: "mount DIR", Short: "Log a Kubernetes node in, and run its mount", Args: cobra.ExactArgs(1),
		Long: `Log this node in with the token that the controller keeps in a Secret, unless the node already has a valid login. Then mount the directory of that login on DIR, with 'dfs mount --take-over'. The Helm chart runs this command in the mount pod of each node.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			n.loginDir, n.log = env.LoginDir(), hclog.New(&hclog.LoggerOptions{Name: "login", Output: env.Err})
			n.serving = func() string { return servedAt(filepath.Clean(args[0])) }
			m, err := n.awaitLogin(cmd.Context())
			if err != nil {
				return err
			}
			return becomeMount(mount.MountSource(n.masters, m.Holder.Users().Path), args[0], options)
		},
	}
	c.Flags().Func("masters", "`addresses` of the masters, separated by commas", func(list string) (err error) {
		n.masters, err = cli.ParseMasters(list)
		return err
	})
	c.Flags().StringVar(&n.name, "node-id", "", "name of this node in Kubernetes")
	c.Flags().StringVar(&n.secret, "node-secret", "", "Kubernetes Secret that holds the token for the nodes")
	c.Flags().FuncP("options", "o", "mount `options`, separated by commas", func(list string) error {
		options = append(options, list)
		return checkOptions(list)
	})
	for _, name := range []string{"masters", "node-id", "node-secret"} {
		_ = c.MarkFlagRequired(name) // it fails only for an unknown flag
	}
	return c
}

// checkOptions refuses unknown mount options, and those with which the driver cannot keep its
// promises.
func checkOptions(list string) error {
	m := mount.NewArgs()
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

// becomeMount replaces this process with the mount, which must be the container's main process.
func becomeMount(source, dir string, options []string) error {
	// A private parent keeps the host's other users out of the volumes.
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	// Unlike MkdirAll, Mkdir sends no request to a mount that is already there.
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{self, "mount", "--take-over"}
	for _, list := range options {
		args = append(args, "-o", list)
	}
	return syscall.Exec(self, append(args, "--", source, dir), os.Environ())
}

// ReadyCommand returns `dfs csi ready`.
func ReadyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ready DIR", Short: "Check that this container serves the mount on a directory", Args: cobra.ExactArgs(1),
		Long: `Exit with status 0 only if the mount on DIR is serving, and its process runs in this container. The Helm chart uses this command as the startup probe of a mount pod, so that an upgrade stops the old pod only after the new one has taken the mount over.`,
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
		return errors.New("the previous pod still serves the mount; if that lasts, this container's log says why")
	}
	return nil
}
