package setup

import (
	"errors"
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/master"
	"dfs/master/backup"
)

// RestoreCommand takes the flags of `dfs master`, so that it finds the same directory.
func RestoreCommand(env *cli.Env) *cobra.Command {
	settings := config.DefaultMaster()
	l := config.NewLayered("master", settings)
	var without []string
	var asJSON bool
	c := &cobra.Command{
		Use: "restore FILE", Short: "Put a backup into the empty directory of a master that does not run",
		Long: `Put a backup into the empty directory of a master that does not run. Options, variables and configuration file are those of 'dfs master'.

Restore on one master only, also when the cluster had three: the others join again afterwards, with empty directories.

Then start the master. It waits until all chunkservers have said what they have, which may be newer than the backup, and goes on from there. Names, attributes and
files of up to 4 KiB are as of the backup, what is in chunks as of the last write. The master puts uploads that were in progress during the backup, and chunks
created since, into a directory lost+found-<time>.
Until then nothing has changed anywhere: the restore can be repeated, or given up by emptying the directory.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := l.Load(cmd.Flags(), env.Lookup); err != nil {
				return err
			}
			gone, err := parseServers(without)
			if err != nil {
				return err
			}
			h, err := master.Restore(cmd.Context(), master.RestoreConfig{Dir: settings.Dir, File: cli.LocalPath(args[0]), Without: gone})
			if err != nil {
				return err
			}
			if asJSON {
				cli.EncodeJSON(env.Out, map[string]any{
					"dir": settings.Dir, "cluster_id": h.Cluster.String(), "index": uint64(h.Index), "time": h.Time.Format(time.RFC3339),
				}, "")
				return nil
			}
			cli.PrintWrapped(env.Out, "%s holds cluster %s as of %s. Start the master now; it waits for all chunkservers. "+
				"If the cluster had other masters, do not restore or start them: they join again later.\n", settings.Dir,
				h.Cluster, h.Time.In(env.Zone).Format(time.DateTime))
			return nil
		},
	}
	l.AddFlags(c.Flags())
	c.Flags().StringSliceVar(&without, "without", nil,
		"ids of chunkservers that are gone for good: the master does not wait for them, and what only they have is lost")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// SalvageCommand makes a backup from the directory of a master that no longer starts.
func SalvageCommand(env *cli.Env) *cobra.Command {
	settings := config.DefaultMaster()
	l := config.NewLayered("master", settings)
	replace := false
	c := &cobra.Command{
		Use: "salvage FILE", Short: "Make a backup out of the directory of a master that does not start any more",
		Long: `Make a backup out of the directory of a master that does not start any more. Options, variables and configuration file are those of 'dfs master'.

It has all that the state and the log lead to; a copy of the state lies beside FILE meanwhile. Then move the directory away, keep it, and 'dfs admin restore' the backup. A backup that a working master has made
is better if it is newer.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := l.Load(cmd.Flags(), env.Lookup); err != nil {
				return err
			}
			name := cli.LocalPath(args[0])
			disk, err := vfs.OS(filepath.Dir(name))
			if err != nil {
				return err
			}
			var lacks error
			h, err := backup.Put(disk, filepath.Base(name), replace, func(w io.Writer) (err error) {
				lacks, err = master.Salvage(cmd.Context(), settings.Dir, filepath.Dir(name), env.Version, w)
				return err
			})
			if err = errors.Join(err, disk.Close()); err != nil {
				return err
			}
			if lacks != nil {
				cli.PrintWrapped(env.Err, "dfs: the backup may be older than the master's last moment: %v\n", lacks)
			}
			cli.PrintWrapped(env.Out, "%s: cluster %s as of index %d; its last change was made at %s\n", name, h.Cluster,
				h.Index, h.Time.In(env.Zone).Format(time.DateTime))
			return nil
		},
	}
	l.AddFlags(c.Flags())
	c.Flags().BoolVarP(&replace, "force", "f", false, "replace an existing file")
	return c
}

// parseServers reads ids of chunkservers.
func parseServers(list []string) ([]dfs.ServerID, error) {
	var ids []dfs.ServerID
	for _, text := range list {
		n, err := strconv.ParseUint(strings.TrimSpace(text), 16, 64)
		if err == nil && n == 0 {
			err = errors.New("it is zero")
		}
		if err != nil {
			return nil, cli.Usagef("restore: --without %q: want the id of a chunkserver, as 'dfs admin report' and the master's log have it", text)
		}
		ids = append(ids, dfs.ServerID(n))
	}
	return ids, nil
}
