package setup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/internal/agekey"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/master"
	"dfs/master/backup"
	"dfs/master/restore"
)

// RestoreCommand takes the flags of `dfs master`, so that it finds the same directory.
func RestoreCommand(env *cli.Env) *cobra.Command {
	settings := config.DefaultMaster()
	l := config.NewLayered("master", settings)
	var without []string
	var identity string
	var asJSON bool
	c := &cobra.Command{
		Use: "restore FILE", Short: "Restore a backup into the empty directory of a stopped master",
		Long: `Restore a backup into the empty directory of a stopped master. The command takes the same options, environment variables and configuration file as 'dfs master'.
Restore on one master only, even if the cluster had three. The other masters join again afterwards, with empty directories.
Then start the master. It serves clients only after all chunkservers have reported their replicas, which may be newer than the backup. Names, attributes and files of up to 4 KiB return to their state in the backup; data in chunks keeps its latest writes. The master puts uploads that were in progress during the backup, and chunks created since, into a directory lost+found-<time>.
Members, tokens and keys that have lost their access since the backup stay out, and backup_recipients keeps its latest value. Programs that have files open for writing get errors.
Until the master has all reports, nothing else in the cluster changes. You can repeat the restore, or abandon it by emptying the directory.
An encrypted backup needs --identity. If the key is missing or wrong, or the backup is damaged, the command changes nothing.

Example:
  dfs admin restore --config /etc/dfs/master.toml dfs.backup`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := l.Load(cmd.Flags(), env.Lookup); err != nil {
				return err
			}
			gone, err := parseServers(without)
			if err != nil {
				return err
			}
			keys, err := readKeyFile(env, identity)
			if err != nil {
				return err
			}
			if err := prepareDirs("master", settings.TLSDir, settings.Dir); err != nil {
				return err
			}
			h, err := master.Restore(cmd.Context(), master.RestoreConfig{Dir: settings.Dir, File: cli.LocalPath(args[0]), Identity: keys, Without: gone})
			if err != nil {
				return err
			}
			if asJSON {
				cli.EncodeJSON(env.Out, map[string]any{
					"dir": settings.Dir, "cluster_id": h.Cluster.String(), "index": uint64(h.Index), "time": h.Time.Format(time.RFC3339),
					"encrypted": h.Encrypted,
				}, "")
				return nil
			}
			cli.PrintWrapped(env.Out, "%s now contains cluster %s as of %s. Start the master now; it waits for all chunkservers. "+
				"If the cluster had other masters, do not restore or start them: they join again later.\n", settings.Dir,
				h.Cluster, h.Time.In(env.Zone).Format(time.DateTime))
			if !h.Encrypted {
				cli.PrintWrapped(env.Out, "This backup is not encrypted. If backup_recipients was set later, the master learns that from the "+
					"chunkservers, and 'dfs admin settings' shows it.\n")
			}
			return nil
		},
	}
	l.AddFlags(c.Flags())
	c.Flags().StringSliceVar(&without, "without", nil,
		"ids of chunkservers that are permanently lost, or have lost a disk; the master does not wait for them, and data that only they have is lost")
	c.Flags().StringVarP(&identity, "identity", "i", "", "file with the private key of an encrypted backup, or - for standard input")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// readKeyFile returns the text of the file that --identity names, or nil if name is empty.
func readKeyFile(env *cli.Env, name string) ([]byte, error) {
	in := env.In
	switch {
	case name == "":
		return nil, nil
	case agekey.HasPrivate(name):
		return nil, cli.Usagef("restore: --identity takes the name of a file, not the key itself")
	case name != "-":
		f, err := os.Open(cli.LocalPath(name))
		if err != nil {
			return nil, fmt.Errorf("--identity: %w", err)
		}
		defer func() { _ = f.Close() }() // nothing was written
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(in, dfs.MiB))
	if text, err := conf.PlainText(data); err == nil { // keys are ASCII, so comments may have any encoding
		data = text
	}
	return data, err
}

// SalvageCommand makes a backup from the directory of a master that no longer starts.
func SalvageCommand(env *cli.Env) *cobra.Command {
	settings := config.DefaultMaster()
	l := config.NewLayered("master", settings)
	replace := false
	var tempDir string
	c := &cobra.Command{
		Use: "salvage FILE", Short: "Create a backup from the directory of a master that no longer starts",
		Long: `Create a backup from the directory of a master that no longer starts. The command takes the same options, environment variables and configuration file as 'dfs master'.
The backup contains everything that can be recovered from the master's metadata and Raft log. While it runs, the command keeps an unencrypted copy of the metadata next to FILE, or in /var/tmp if FILE ends in .age.
The backup is encrypted if the cluster has backup_recipients. The option --backup-recipients overrides them, with other keys or with none.
Afterwards, move the master's directory aside, keep it, and run 'dfs admin restore' with the backup. If you have a newer backup from a working master, restore that one instead.

Example:
  dfs admin salvage --config /etc/dfs/master.toml salvaged.backup`,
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
			keys := restore.Recipients{Default: settings.BackupRecipients}
			if cmd.Flags().Changed("backup-recipients") {
				keys.Override = settings.BackupRecipients
			}
			var lacks error
			h, err := backup.Put(disk, filepath.Base(name), replace, func(w io.Writer) (err error) {
				lacks, err = restore.Salvage(cmd.Context(), settings.Dir, salvageDir(tempDir, name), env.Version, keys, w)
				return err
			})
			if err = errors.Join(err, disk.Close()); err != nil {
				return err
			}
			if lacks != nil {
				cli.PrintWrapped(env.Err, "dfs: the backup may lack the master's latest changes: %v\n", lacks)
			}
			cli.PrintWrapped(env.Out, "%s: cluster %s as of index %d; its last change was made at %s\n", name, h.Cluster,
				h.Index, h.Time.In(env.Zone).Format(time.DateTime))
			return nil
		},
	}
	l.AddFlags(c.Flags())
	c.Flags().StringVar(&tempDir, "temp-dir", "", "directory for the temporary, unencrypted copy of the metadata")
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
			return nil, cli.Usagef("restore: --without %q: expected a chunkserver id, as shown by 'dfs admin report' and in the master's log", text)
		}
		ids = append(ids, dfs.ServerID(n))
	}
	return ids, nil
}

// salvageDir returns the directory for a salvage's unencrypted copy of the metadata.
func salvageDir(chosen, output string) string {
	switch {
	case chosen != "":
		return cli.LocalPath(chosen)
	case filepath.Ext(output) == ".age": // Its directory may leave the site.
		return "/var/tmp"
	}
	return filepath.Dir(output)
}
