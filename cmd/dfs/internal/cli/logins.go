package cli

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

// LoginDir returns the directory that holds this user's certificates.
func (env *Env) LoginDir() string { return filepath.Join(env.ConfigDir, "login") }

// PendingKeyFile returns the file that holds the private key of an unfinished login.
func (env *Env) PendingKeyFile() string { return filepath.Join(env.LoginDir(), "newcomer.key") }

// SaveLogin stores a certificate and makes its cluster the current one.
func (env *Env) SaveLogin(m *join.Membership) error { return env.StoreLogin(m, true) }

// StoreLogin stores a certificate, and with current makes its cluster the current one. It removes
// the pending key last, so that the retry of an interrupted login presents the same key.
func (env *Env) StoreLogin(m *join.Membership, current bool) error {
	if err := m.Save(join.FileIn(env.LoginDir(), m)); err != nil {
		return fmt.Errorf("cannot save the certificate: %w", err)
	}
	if current {
		if err := env.SetCurrent(m.Masters); err != nil {
			return err
		}
	}
	if err := os.Remove(env.PendingKeyFile()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// loggedIn reports whether the user has a login for a cluster at one of the comma-separated master
// addresses.
func (env *Env) loggedIn(masters string) bool {
	kept, err := join.Kept(env.LoginDir(), strings.Split(masters, ","))
	return err == nil && len(kept) > 0
}

// AnnounceCluster names a command's cluster on standard error if it may not be the one that the
// user expects: rm -r must not silently empty the wrong cluster. A notice of a changed cluster
// stops once it has appeared on a terminal.
func (env *Env) AnnounceCluster(ctx context.Context, t Target) {
	at := strings.Join(t.Masters, ",")
	if t.emptySource != "" {
		PrintWrapped(env.Err, "dfs: ignoring %s because it is empty; using the cluster at %s (from %s)\n", t.emptySource, at, t.Source)
		return
	}
	if text, err := os.ReadFile(env.endedFile()); err == nil && (t.Source == env.CurrentFile() || t.Source == env.RunDir) {
		ended, next := strings.TrimSpace(string(text)), "the cluster at "+at
		if ended == at {
			next = "an earlier cluster with the same address"
		}
		PrintWrapped(env.Err, "dfs: the cluster at %s has stopped; using %s\n", ended, next)
		if env.ErrIsTerminal {
			_ = os.Remove(env.endedFile()) // on failure the notice only repeats
		}
		return
	}
	kept, err := join.Kept(env.LoginDir(), t.Masters)
	if err != nil || len(kept) == 0 {
		return
	}
	m, err := join.Find(ctx, nil, env.LoginDir(), t.Masters)
	if err != nil || m == nil {
		return
	}
	if given := m.Instead(ctx, nil, t.RunDir, t.Masters); given != nil {
		old := m.Holder.Identity().Cluster
		PrintWrapped(env.Err,
			"dfs: %s belongs to cluster %s, which this machine has mounted, but your login for that address is for cluster %s (remove it with 'dfs logout %s')\n",
			at, given.Holder.Identity().Cluster, old, old)
		return
	}
	if m.Path() == kept[0].Path() {
		return
	}
	PrintWrapped(env.Err, "dfs: %s belongs to cluster %s again, not to cluster %s; using your earlier login\n", at,
		m.Holder.Identity().Cluster, kept[0].Holder.Identity().Cluster)
	if env.ErrIsTerminal {
		_ = m.Prefer() // on failure the notice only repeats
	}
}

// LogoutCommand returns `dfs logout`.
func LogoutCommand(env *Env) *cobra.Command {
	var asJSON bool
	c := &cobra.Command{
		Use: "logout [CLUSTER]", Short: "Remove your login for a cluster from this machine", Args: cobra.MaximumNArgs(1),
		Long: `Remove the certificate that 'dfs login' stored on this machine. CLUSTER is a cluster id or a master's address, and defaults to the current cluster. An address selects every cluster that you have logged in to at that address.

Running mounts and programs keep their access until they exit, but such a mount can no longer restart or recover from a crash. To revoke the certificate itself, including any copies, an administrator must run 'dfs admin expel'.`,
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
				if !env.loggedIn(at) && !join.IsMarkedUnencrypted(env.LoginDir(), m.Masters) {
					env.DropCurrent(cmd.Context(), m.Masters)
					_ = os.Remove(env.endedFile()) // the last line of output names the new current cluster
				}
				if asJSON {
					EncodeJSON(env.Out, map[string]any{"cluster_id": who.Cluster.String(), "role": who.Role, "name": who.ID, "removed": m.Path()}, "")
					continue
				}
				PrintWrapped(env.Out, "Logged out of cluster %s at %s (%s %s): removed %s\n", who.Cluster, at, who.Role, who.ID, m.Path())
			}
			if next, err := FindCluster(env, Options{}, nil); err == nil && !asJSON {
				PrintWrapped(env.Out, "The current cluster is now %s (from %s)\n", strings.Join(next.Masters, ","), next.Source)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// loginsFor returns the login for a cluster id, all logins for an address, or, without arguments,
// the login for the current cluster.
func (env *Env) loginsFor(ctx context.Context, args []string) ([]*join.Membership, error) {
	if len(args) == 0 {
		current, err := FindCluster(env, Options{}, nil)
		if err != nil {
			return nil, err
		}
		m, err := join.Find(ctx, nil, env.LoginDir(), current.Masters)
		if m == nil && err == nil {
			err = fmt.Errorf("you are not logged in to the current cluster at %s; 'dfs current' lists your logins", strings.Join(current.Masters, ","))
		}
		return []*join.Membership{m}, err
	}
	all, err := join.Kept(env.LoginDir(), nil)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(all, func(m *join.Membership) bool { return m.Holder.Identity().Cluster.String() == args[0] }); i >= 0 {
		return all[i : i+1], nil
	}
	masters, err := ParseMasters(args[0])
	if err != nil {
		return nil, &UsageError{Text: fmt.Sprintf("logout: %v", err)}
	}
	if all, err = join.Kept(env.LoginDir(), masters); err == nil && len(all) == 0 {
		err = fmt.Errorf("you are not logged in to %s; 'dfs current' lists your logins", args[0])
	}
	return all, err
}
