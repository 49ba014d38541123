package mount

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/dfserr"
	"dfs/internal/quote"
)

// FlushCommand returns `dfs flush`.
func FlushCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "flush [PATH...]", Short: "Wait until all that was done on mounts is on stable storage",
		Long: `Wait until the cluster has on stable storage everything that programs have done on the mounts that hold each PATH.
Without a PATH, on all dfs mounts of this machine.

It does for dfs what sync(1) does for local disks: the kernel does not pass sync and syncfs on to a mount.`,
		Args: cobra.ArbitraryArgs, DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, paths []string) error {
			if len(paths) == 0 {
				for _, m := range fusefs.Mounts() {
					if m.Type == "fuse.dfs" {
						paths = append(paths, m.Dir)
					}
				}
			}
			var errs []error
			for _, path := range paths {
				if err := flushMount(cmd.Context(), env, path); err != nil {
					errs = append(errs, fmt.Errorf("flush %s: %w", quote.Shell(path), err))
				}
			}
			return errors.Join(errs...)
		},
	}
}

// flushMount flushes the mount that contains path, and prints a notice periodically while it waits.
func flushMount(ctx context.Context, env *cli.Env, path string) error {
	done := make(chan error, 1)
	go func() { done <- fusefs.Flush(path) }() // only the process's exit interrupts this call
	for {
		select {
		case err := <-done:
			if errors.Is(err, dfserr.ErrUnsupported) {
				return errors.New("it is not on a dfs mount, or on one of an older release")
			}
			return err
		case <-time.After(pendingReportInterval):
			cli.PrintWrapped(env.Err, "%s: still waiting for the cluster\n", quote.Shell(path))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
