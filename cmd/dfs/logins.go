package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"dfs/internal/join"
)

// loginDir returns the directory that holds this user's certificates.
func (env *environ) loginDir() string { return filepath.Join(env.configDir, "login") }

// pendingKeyFile returns the file that holds the private key of an unfinished login.
func (env *environ) pendingKeyFile() string { return filepath.Join(env.loginDir(), "newcomer.key") }

// saveLogin stores a certificate and makes its cluster the current one. It removes the pending key
// last, so that the retry of an interrupted login presents the same key.
func (env *environ) saveLogin(m *join.Membership) error {
	if err := m.Save(join.FileIn(env.loginDir(), m)); err != nil {
		return fmt.Errorf("certificate: %w", err)
	}
	if err := env.setCurrent(m.Masters); err != nil {
		return err
	}
	if err := os.Remove(env.pendingKeyFile()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// loggedIn reports whether the user has a login for a cluster at one of the comma-separated master
// addresses.
func (env *environ) loggedIn(masters string) bool {
	kept, err := join.Kept(env.loginDir(), strings.Split(masters, ","))
	return err == nil && len(kept) > 0
}

// announceCluster names a command's cluster on standard error if it may not be the one that the
// user expects: rm -r must not silently empty the wrong cluster. A notice of a changed cluster
// stops once it has appeared on a terminal.
func (env *environ) announceCluster(ctx context.Context, t target) {
	at := strings.Join(t.masters, ",")
	if t.emptySource != "" {
		printWrapped(env.err, "dfs: %s is empty and does not count: this is the cluster at %s (from %s)\n", t.emptySource, at, t.source)
		return
	}
	if text, err := os.ReadFile(env.endedFile()); err == nil && (t.source == env.currentFile() || t.source == env.runDir) {
		ended, next := strings.TrimSpace(string(text)), "the one at "+at
		if ended == at {
			next = "one that had this address earlier"
		}
		printWrapped(env.err, "dfs: the cluster at %s has ended, and commands go to %s\n", ended, next)
		if env.errIsTerminal {
			_ = os.Remove(env.endedFile()) // on failure the notice only repeats
		}
		return
	}
	kept, err := join.Kept(env.loginDir(), t.masters)
	if err != nil || len(kept) == 0 {
		return
	}
	m, err := join.Find(ctx, nil, env.loginDir(), t.masters)
	if err != nil || m == nil {
		return
	}
	if given := m.Instead(ctx, nil, t.runDir, t.masters); given != nil {
		old := m.Holder.Identity().Cluster
		printWrapped(env.err,
			"dfs: at %s is cluster %s, which this machine has mounted, and not %s, to which you have logged in there ('dfs logout %s' forgets that)\n",
			at, given.Holder.Identity().Cluster, old, old)
		return
	}
	if m.Path() == kept[0].Path() {
		return
	}
	printWrapped(env.err, "dfs: at %s is cluster %s again, of an earlier login, and not %s\n", at,
		m.Holder.Identity().Cluster, kept[0].Holder.Identity().Cluster)
	if env.errIsTerminal {
		_ = m.Prefer() // on failure the notice only repeats
	}
}

func logoutCommand(env *environ) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use: "logout [CLUSTER]", Short: "End this machine's access to a cluster, as far as it is yours", Args: cobra.MaximumNArgs(1),
		Long: `Remove the certificate that 'dfs login' has got. CLUSTER is the id of a cluster, or the address of a master, for all clusters that have had it. Without it the current cluster is meant.

Mounts and programs that run go on until they end. To end the access itself, also of copies of the certificate, an administrator types 'dfs admin expel'.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			ending, err := env.loginsFor(cmd.Context(), args)
			if err != nil {
				return err
			}
			for _, m := range ending {
				if err := os.Remove(m.Path()); err != nil {
					return err
				}
				who, at := m.Holder.Identity(), strings.Join(m.Masters, ",")
				if !env.loggedIn(at) && !join.IsMarkedUnencrypted(env.loginDir(), m.Masters) {
					env.dropCurrent(cmd.Context(), m.Masters)
					_ = os.Remove(env.endedFile()) // the last line of output names the new current cluster
				}
				if asJSON {
					encodeJSON(env.out, map[string]any{"cluster_id": who.Cluster.String(), "role": who.Role, "name": who.ID, "removed": m.Path()}, "")
					continue
				}
				printWrapped(env.out, "Logged out of cluster %s at %s, where this was %s %s: removed %s\n", who.Cluster, at, who.Role, who.ID, m.Path())
			}
			if next, err := findCluster(env, options{}, nil); err == nil && !asJSON {
				printWrapped(env.out, "Commands go to the cluster at %s now (from %s)\n", strings.Join(next.masters, ","), next.source)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// loginsFor returns the login for a cluster id, all logins for an address, or, without arguments,
// the login for the current cluster.
func (env *environ) loginsFor(ctx context.Context, args []string) ([]*join.Membership, error) {
	if len(args) == 0 {
		current, err := findCluster(env, options{}, nil)
		if err != nil {
			return nil, err
		}
		m, err := join.Find(ctx, nil, env.loginDir(), current.masters)
		if m == nil && err == nil {
			err = fmt.Errorf("there is no login for the current cluster, at %s; 'dfs current' lists others", strings.Join(current.masters, ","))
		}
		return []*join.Membership{m}, err
	}
	all, err := join.Kept(env.loginDir(), nil)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(all, func(m *join.Membership) bool { return m.Holder.Identity().Cluster.String() == args[0] }); i >= 0 {
		return all[i : i+1], nil
	}
	masters, err := parseMasters(args[0])
	if err != nil {
		return nil, &usageError{text: fmt.Sprintf("logout: %v", err)}
	}
	if all, err = join.Kept(env.loginDir(), masters); err == nil && len(all) == 0 {
		err = fmt.Errorf("there is no login for %s; 'dfs current' lists those that there are", args[0])
	}
	return all, err
}
