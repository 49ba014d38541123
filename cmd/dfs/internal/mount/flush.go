package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/dfserr"
	"dfs/internal/wording"
)

// FlushCommand returns `dfs flush`.
func FlushCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "flush [PATH...]", Short: "Wait until all changes made through mounts are on stable storage",
		Long: `Wait until all changes made through a mount are on stable storage in the cluster. Each PATH selects the mount that contains it. Without a PATH, the command flushes every dfs mount of this machine.

Use this command instead of sync(1), which reaches a dfs mount only on Linux 7.4 or later, and only if root has mounted it.

If a crash of the mount, a power failure of the servers or a restore has lost writes, the command fails and names your files, or all files for root. After a crash, programs can then use these files again.`,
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
					errs = append(errs, fmt.Errorf("flush %s: %w", wording.Quote(path), err))
				}
			}
			return errors.Join(errs...)
		},
	}
}

// flushAndNameLosses flushes a mount. Its error names the files whose writes are lost.
func flushAndNameLosses(path string) error {
	err := fusefs.Flush(path)
	lost, takeErr := fusefs.TakeLostFiles(path)
	if err = cmp.Or(err, takeErr); len(lost) == 0 {
		return err
	}
	slices.Sort(lost)
	for i, name := range lost {
		lost[i] = wording.Quote(name)
	}
	return errors.Join(err, fmt.Errorf("a crash of the mount, a power failure of the servers or a restore has lost writes to %s; check each file, or write it again", strings.Join(lost, ", ")))
}

// flushMount flushes the mount that contains path, and prints a notice periodically while it waits.
func flushMount(ctx context.Context, env *cli.Env, path string) error {
	done := make(chan error, 1)
	go func() { done <- flushAndNameLosses(path) }() // only the process's exit interrupts this call
	for {
		select {
		case err := <-done:
			if errors.Is(err, dfserr.ErrUnsupported) {
				return errors.New("not on a dfs mount")
			}
			return err
		case <-time.After(pendingReportInterval):
			cli.PrintWrapped(env.Err, "%s: still waiting for the cluster\n", wording.Quote(path))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
