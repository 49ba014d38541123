package mount

import (
	"context"
	"errors"
	"fmt"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/async"
)

// This file has what a process in the foreground does while another one guards its mount.

// watchInterval is how often such a process looks for the mount.
const watchInterval = time.Second

// idle waits until ctx or the mount on dir has ended. A service manager starts a process again that
// exits, which is right only once the mount has gone. idle fails if the mount has died.
func idle(ctx context.Context, dir string) error {
	for async.Sleep(ctx, watchInterval) == nil {
		if _, err := guardedMount(ctx, dir); errors.Is(err, errNoMount) {
			if _, fstype, _ := fusefs.MountedOn(dir); fstype == "fuse.dfs" {
				return err
			}
			break
		}
	}
	return nil
}

// RunPaired runs one of two processes that take turns as the mount's guard and as its spare
// (docs/design/mount-restart.md). The one that has Masters first mounts or takes the mount over,
// and fails when the mount has gone. The other one waits for a mount.
//
// Once leave is closed, RunPaired returns as soon as this process is not the guard. The end of ctx,
// which must not come earlier, makes a guard unmount.
func (m *Args) RunPaired(ctx context.Context, env *cli.Env, leave <-chan struct{}) error {
	ready := func(notice string) { fmt.Fprintf(env.Err, "%sthis process serves %s\n", notice, m.Dir) }
	if m.takeOver, m.sourced, m.leave = true, m.Masters != "", leave; m.sourced {
		if err := m.guard(ctx, env, env.Err, ready); err != nil {
			return err
		}
	}
	spare := NewArgs()
	spare.Dir, spare.takeOver, spare.spare, spare.leave = m.Dir, true, true, leave
	for told := ""; ; {
		select {
		case <-leave:
			return nil
		default:
		}
		switch err := spare.guard(ctx, env, env.Err, ready); {
		case err == nil:
			continue
		case errors.Is(err, errNoMount):
			if m.sourced {
				return err
			}
		case cli.Sentence(err) != told:
			told = cli.Sentence(err)
			fmt.Fprintf(env.Err, "waiting to become the mount's spare guard: %s\n", told)
		}
		_ = async.Sleep(ctx, watchInterval) // The next round returns.
	}
}
