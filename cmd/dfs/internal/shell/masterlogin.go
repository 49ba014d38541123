package shell

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/master"
)

// A user who can read a master's CA key, as root on each master's machine can, may administer the
// cluster without logging in. The shell gets a certificate with that key on first use. It stores
// the certificate apart from the user's logins, so that mounts and programs gain no privileges from
// it.

// machineMaster is the master on this machine.
type machineMaster struct {
	ca         *auth.CA
	masters    []string
	deployment dfs.Deployment
	file       string // its configuration
}

// findMachineMaster returns nil if this machine has no master whose key the user can read.
func findMachineMaster(env *cli.Env) *machineMaster {
	if env.DaemonDir == "" {
		return nil
	}
	m := &machineMaster{file: filepath.Join(env.DaemonDir, "master.toml")}
	settings, err := config.MasterSettingsIn(m.file)
	if err != nil || settings.TLSDir == "" {
		return nil
	}
	key, err := os.ReadFile(filepath.Join(settings.TLSDir, config.AuthorityFile))
	if err == nil {
		m.ca, err = auth.ParseCA(key)
	}
	if err != nil {
		return nil
	}
	m.deployment, _ = dfs.ParseDeployment(settings.Deployment)
	m.masters = master.Addresses(settings.Dir, m.deployment)
	// A list without this machine comes from a single master, or from the original of a clone.
	if !slices.ContainsFunc(m.masters, func(addr string) bool { return net.ParseIP(cli.HostOf(addr)) != nil && cli.IsLocalAddr(addr) }) {
		m.masters = []string{settings.Listen}
		if host, port, _ := net.SplitHostPort(settings.Listen); host == "" || net.ParseIP(host).IsUnspecified() {
			m.masters[0] = net.JoinHostPort("localhost", port)
		}
	}
	return m
}

// asMachineAdmin changes t so that the command runs as this machine's administrator, if the command
// needs that and the user can read the CA's key. Otherwise it returns found, the error of
// FindCluster.
func asMachineAdmin(ctx context.Context, env *cli.Env, t *cli.Target, found error, admin bool) error {
	unknown := errors.Is(found, cli.ErrNoCluster)
	if !unknown && (found != nil || !admin) {
		return found
	}
	m := findMachineMaster(env)
	if m == nil || !unknown && !m.appliesTo(ctx, env, t) {
		return found
	}
	dir := filepath.Join(env.ConfigDir, "master-login")
	logins, err := join.Kept(dir, nil)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(logins, func(l *join.Membership) bool {
		return l.Holder.Authority() == m.ca.KeyHash() && l.Deployment == m.deployment && env.Now().Before(l.Holder.Ends())
	})
	if i < 0 {
		login, err := join.JoinByKey(ctx, nil, m.masters, m.ca, fmt.Sprintf("root-%08x", rand.Uint32()))
		if err == nil {
			err = login.Save(join.FileIn(dir, login))
		}
		if err != nil {
			return fmt.Errorf("logging in with the key of this machine's master: %w", cli.NoMaster(m.masters, err))
		}
		logins, i = []*join.Membership{login}, 0
	}
	t.Masters, t.Source, t.LoginDir = logins[i].Masters, m.file, dir
	return nil
}

// appliesTo reports whether t is this master's cluster and the user has no administrator's login
// for it.
func (m *machineMaster) appliesTo(ctx context.Context, env *cli.Env, t *cli.Target) bool {
	login, err := join.Find(ctx, nil, env.LoginDir(), t.Masters)
	if err != nil || join.IsMarkedUnencrypted(env.LoginDir(), t.Masters) {
		return false
	}
	if login == nil {
		return slices.ContainsFunc(t.Masters, func(a string) bool { return slices.Contains(m.masters, a) })
	}
	return login.Holder.Authority() == m.ca.KeyHash() && login.Deployment == m.deployment && login.Holder.Identity().Role != auth.Admin
}
