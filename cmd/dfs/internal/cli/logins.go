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

// SaveLogin stores a certificate and makes its cluster the current one. It removes the pending key
// last, so that the retry of an interrupted login presents the same key.
func (env *Env) SaveLogin(m *join.Membership) error {
	if err := m.Save(join.FileIn(env.LoginDir(), m)); err != nil {
		return fmt.Errorf("certificate: %w", err)
	}
	if err := env.SetCurrent(m.Masters); err != nil {
		return err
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
		PrintWrapped(env.Err, "dfs: %s is empty and does not count: this is the cluster at %s (from %s)\n", t.emptySource, at, t.Source)
		return
	}
	if text, err := os.ReadFile(env.endedFile()); err == nil && (t.Source == env.CurrentFile() || t.Source == env.RunDir) {
		ended, next := strings.TrimSpace(string(text)), "the one at "+at
		if ended == at {
			next = "one that had this address earlier"
		}
		PrintWrapped(env.Err, "dfs: the cluster at %s has ended, and commands go to %s\n", ended, next)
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
			"dfs: at %s is cluster %s, which this machine has mounted, and not %s, to which you have logged in there ('dfs logout %s' forgets that)\n",
			at, given.Holder.Identity().Cluster, old, old)
		return
	}
	if m.Path() == kept[0].Path() {
		return
	}
	PrintWrapped(env.Err, "dfs: at %s is cluster %s again, of an earlier login, and not %s\n", at,
		m.Holder.Identity().Cluster, kept[0].Holder.Identity().Cluster)
	if env.ErrIsTerminal {
		_ = m.Prefer() // on failure the notice only repeats
	}
}

// LogoutCommand returns `dfs logout`.
func LogoutCommand(env *Env) *cobra.Command {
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
				if !env.loggedIn(at) && !join.IsMarkedUnencrypted(env.LoginDir(), m.Masters) {
					env.DropCurrent(cmd.Context(), m.Masters)
					_ = os.Remove(env.endedFile()) // the last line of output names the new current cluster
				}
				if asJSON {
					EncodeJSON(env.Out, map[string]any{"cluster_id": who.Cluster.String(), "role": who.Role, "name": who.ID, "removed": m.Path()}, "")
					continue
				}
				PrintWrapped(env.Out, "Logged out of cluster %s at %s, where this was %s %s: removed %s\n", who.Cluster, at, who.Role, who.ID, m.Path())
			}
			if next, err := FindCluster(env, Options{}, nil); err == nil && !asJSON {
				PrintWrapped(env.Out, "Commands go to the cluster at %s now (from %s)\n", strings.Join(next.Masters, ","), next.Source)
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
			err = fmt.Errorf("there is no login for the current cluster, at %s; 'dfs current' lists others", strings.Join(current.Masters, ","))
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
		err = fmt.Errorf("there is no login for %s; 'dfs current' lists those that there are", args[0])
	}
	return all, err
}
