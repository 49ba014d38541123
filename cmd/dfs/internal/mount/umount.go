package mount

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/wording"
)

// UmountCommand returns `dfs umount`.
func UmountCommand(env *cli.Env) *cobra.Command {
	var lazy bool
	c := &cobra.Command{
		Use: "umount [-f] DIR", Aliases: []string{"unmount"}, Short: "Unmount a dfs file system",
		Long: `Write all pending changes to the cluster, and then unmount DIR.

If masters or chunkservers are unreachable, the command waits and prints what is still pending. If you interrupt it, DIR stays mounted. With -f it does not wait, and umount(8) waits for at most a minute: the mount's process then keeps running until it has written all changes.

If the mount has lost closed files, with close=async or in a crash of its worker, the command unmounts it, prints their number, and fails.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var last mountStatus
			if !lazy {
				var err error
				if last, err = awaitWriteBack(cmd.Context(), env, args[0]); err != nil {
					return err
				}
			}
			err := fusefs.Unmount(args[0], lazy)
			if fusefs.IsBusy(err) {
				return fmt.Errorf("%w; programs are using the mount (list them with: fuser -vm %s); use -f to detach it anyway", err, wording.Quote(args[0]))
			}
			if fusefs.IsNotMounted(err) {
				return fmt.Errorf("%s: nothing is mounted there", args[0])
			}
			if err == nil && last.LostFiles > 0 {
				return fmt.Errorf("%s is unmounted, but %d of the files that were closed on it are lost or incomplete (the mount's log lists them)", args[0], last.LostFiles)
			}
			return err
		},
	}
	c.Flags().BoolVarP(&lazy, "force", "f", false, "do not wait, and detach the mount even if it is busy; it ends when the last program stops using it")
	return c
}

const (
	pendingPollInterval   = 20 * time.Millisecond // between two status queries
	pendingReportDelay    = time.Second           // before the first message about the wait
	pendingReportInterval = 10 * time.Second      // between later messages
)

// awaitWriteBack waits until the mount on dir has sent all its write-back to the cluster, and
// returns its last status. It returns at once if the status query fails. Such a mount is dead, or
// is not a dfs mount.
func awaitWriteBack(ctx context.Context, env *cli.Env, dir string) (last mountStatus, _ error) {
	ask := func() (statusAnswer, error) {
		a, err := askStatus(ctx, dir)
		if err != nil {
			err = fmt.Errorf("%w; %s is still mounted", err, dir)
		}
		return a, err
	}
	first, err := ask()
	if err != nil || first.err != nil {
		return last, err
	}
	tick := time.NewTicker(pendingPollInterval)
	defer tick.Stop()
	sayAt := time.Now().Add(pendingReportDelay)
	for now := first; now.err == nil; {
		last = now.mountStatus
		if now.Lost > first.Lost {
			return last, fmt.Errorf("%s: some write-back directory changes failed and are lost (the mount's log lists them); %s is still mounted", dir, dir)
		}
		if now.Pending == "" {
			return last, nil
		}
		if time.Now().After(sayAt) {
			sayAt = time.Now().Add(pendingReportInterval)
			fmt.Fprintf(env.Err, "%s: waiting until the cluster has %s\n", dir, now.Pending)
		}
		select {
		case <-tick.C:
		case <-ctx.Done(): // ask returns the error
		}
		if now, err = ask(); err != nil {
			return last, err
		}
	}
	return last, nil
}
