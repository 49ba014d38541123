package mount

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/dfserr"
	"dfs/internal/mountguard"
	"dfs/internal/wording"
)

// runningMount is what --status and --restart print with --json.
type runningMount struct {
	Dir       string `json:"dir"`
	Version   string `json:"version"`
	GuardPID  int    `json:"guard_pid"`
	WorkerPID int    `json:"worker_pid"`

	KernelLacks []string `json:"kernel_lacks,omitempty"`
}

// manage runs --restart and --status, which concern a running mount.
func manage(cmd *cobra.Command, env *cli.Env, args []string, restart, status, asJSON bool) error {
	others := false
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		others = others || f.Changed && f.Name != "restart" && f.Name != "status" && f.Name != "json"
	})
	switch {
	case restart == status:
		return &cli.UsageError{Text: "mount: give either --restart or --status; --json needs one of them"}
	case others || len(args) != 1:
		return &cli.UsageError{Text: "mount: --restart and --status take only the mount point; to change options under running programs, use --take-over"}
	}
	dir, err := filepath.Abs(args[0])
	if err != nil {
		return err
	}
	s, err := guardedMount(cmd.Context(), dir)
	if err != nil {
		return err
	}
	shown := runningMount{Dir: dir, Version: s.Version, GuardPID: s.Guard.PID, WorkerPID: s.PID, KernelLacks: s.KernelLacks}
	verb := "is served by"
	if restart {
		next, err := mountguard.Restart(cmd.Context(), s.Guard, env.RunDir)
		if err != nil && s.Trouble != "" {
			err = fmt.Errorf("%w (the mount reports: %s)", err, s.Trouble)
		}
		if err != nil {
			return fmt.Errorf("cannot restart %s: %w", wording.Quote(dir), err)
		}
		shown.Version, shown.WorkerPID, verb = next.Version, next.PID, "has restarted with "+wording.Quote(next.Binary)+","
	} else if s.Trouble != "" {
		return fmt.Errorf("%s: %s", wording.Quote(dir), s.Trouble)
	} else if _, err := os.Stat(dir); errors.Is(err, dfserr.Errno(dfserr.ErrStaleInode)) {
		return fmt.Errorf("%s: the mounted directory no longer exists in the cluster; unmount it", wording.Quote(dir))
	}
	if asJSON {
		cli.EncodeJSON(env.Out, shown, "  ")
		return nil
	}
	_, err = fmt.Fprintf(env.Out, "%s %s dfs %s (worker %d, guard %d)\n", wording.Quote(dir), verb, shown.Version, shown.WorkerPID, shown.GuardPID)
	if err == nil && status && len(s.KernelLacks) > 0 {
		_, err = fmt.Fprintf(env.Out, "This kernel lacks:\n  %s\n", strings.Join(s.KernelLacks, "\n  "))
	}
	return err
}

// statusTimeout bounds the wait for a mount's status. A mount withholds it for some seconds during
// a restart.
const statusTimeout = 15 * time.Second

// errNoMount means that a directory has no mount, or a dead one.
var errNoMount = errors.New("mount it with 'dfs mount'")

var errSilent = errors.New("does not respond")

// guardedMount returns the status of the mount on dir, or says why it has no guard to talk to.
func guardedMount(ctx context.Context, dir string) (mountStatus, error) {
	name := wording.Quote(dir)
	ctx, cancel := context.WithTimeoutCause(ctx, statusTimeout,
		fmt.Errorf("the mount on %s %w; if its worker is stuck, end it with kill -9, and its guard starts another (ps shows it as '%s %s')", name, errSilent, mountguard.WorkerName, dir))
	defer cancel()
	a, err := askStatus(ctx, dir+"/") // The slash follows a symbolic link.
	_, fstype, mounted := fusefs.MountedOn(dir)
	switch {
	case err != nil:
		return a.mountStatus, err
	case a.err == nil && a.Guard.Socket != "":
		return a.mountStatus, nil
	case fusefs.IsDead(a.err):
		return a.mountStatus, fmt.Errorf("the mount on %s has ended (its log says why); %w", name, errNoMount)
	case errors.Is(a.err, fs.ErrPermission):
		return a.mountStatus, fmt.Errorf("%s: permission denied; run the command as the user who has mounted it", name)
	case a.err == nil || mounted && fstype == "fuse.dfs":
		return a.mountStatus, fmt.Errorf("the mount on %s has no guard: it is part of 'dfs mini', or a bind mount of a subdirectory; "+
			"name the original mount point", name)
	}
	return a.mountStatus, fmt.Errorf("%s is not the mount point of a dfs mount; %w", name, errNoMount)
}

// findPredecessor returns the status of the mount that --take-over takes over. It returns nil if
// the command should mount instead.
func (m *Args) findPredecessor(ctx context.Context, dir string) (*mountStatus, error) {
	if !m.takeOver {
		return nil, nil
	}
	s, err := guardedMount(ctx, dir)
	// A killed guard can hold the connection for ever. The first round gives a spare time to
	// recover.
	for round := 0; round < 2 && errors.Is(err, errSilent) && mountguard.Stuck("/proc", dir); round++ {
		if round > 0 {
			_ = unix.Unmount(dir, unix.MNT_FORCE) // It aborts the connection even if the mount is busy.
		}
		s, err = guardedMount(ctx, dir)
	}
	if errors.Is(err, errNoMount) && m.sourced {
		return nil, nil
	}
	return &s, err
}
