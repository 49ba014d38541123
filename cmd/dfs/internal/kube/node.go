package kube

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/auth"
	"dfs/internal/join"
)

// controllerAdvice says where to find out why the nodes have no usable token.
const controllerAdvice = "The driver's controller stores a new token within a minute; if it does not, its log says why " +
	"('kubectl logs -l app.kubernetes.io/component=controller' in this namespace)"

// node logs a Kubernetes node in. Its login directory is on the host, so that all mount pods of the
// node share one login.
type node struct {
	cluster
	name    string // in Kubernetes
	secrets secrets
	secret  string // holds the nodes' token
	log     hclog.Logger
	// serving returns the directory of the cluster that a running mount of the node shows, or "".
	serving func() string
}

// login returns the node's login. It uses the token only if the node has none for the token's
// cluster and directory, or the masters refuse it.
func (n *node) login(ctx context.Context) (*join.Membership, error) {
	// Two pods that both logged in could save their logins in the other order, and keep the invalid
	// one.
	lock, err := lockDir(n.loginDir)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	kept, _ := join.Kept(n.loginDir, nil) // a damaged login is replaced

	s, err := n.secrets.get(ctx, n.secret)
	if err != nil { // after a reboot, the mount may start before the API server is reachable
		return n.loginWithoutToken(ctx, time.Time{}, err)
	}
	token, err := auth.ParseToken(string(s.Data[tokenKey]))
	if err != nil {
		// Either an upgrade has emptied the Secret, or the installation is new. In the second case
		// the login is older than the Secret, and may be for another directory.
		return n.loginWithoutToken(ctx, s.Metadata.Created, fmt.Errorf("the Secret %s has no token for the nodes. %s", n.secret, controllerAdvice))
	}
	// An earlier installation may have left a login for another cluster or directory.
	if i := slices.IndexFunc(kept, func(m *join.Membership) bool {
		return m.Holder.Authority() == token.CA && m.Holder.Users().Path == string(s.Data[pathKey])
	}); i >= 0 {
		err := n.accepts(ctx)
		if err == nil {
			_ = kept[i].Prefer() // only loginWithoutToken needs the file's new time
			return kept[i], nil
		}
		if !refused(err) {
			return nil, n.unreachable(err)
		}
		n.log.Warn("the masters refuse the node's login; logging in again", "error", err)
	}
	// A new login would displace that of the running mount, which would then refuse the takeover.
	if root := n.serving(); root != "" && root != string(s.Data[pathKey]) {
		return nil, fmt.Errorf("node %s still serves volumes from %s, but the driver now uses %s. Give the controller a token for %[2]s again, "+
			"or stop the node's pods that have volumes, and then delete its plug-in pod", n.name, root, s.Data[pathKey])
	}
	m, err := join.Join(ctx, nil, n.masters, token, auth.SuffixOf(n.name))
	if refused(err) {
		return nil, fmt.Errorf("node %s cannot log in with the token in the Secret %s: %w. %s", n.name, n.secret, err, controllerAdvice)
	}
	if err != nil {
		return nil, n.unreachable(err)
	}
	n.log.Info("logged in", "member", m.Holder.Identity().String())
	return m, m.Save(join.FileIn(n.loginDir, m))
}

// loginWithoutToken returns the node's login if the masters accept it, and it was saved or has
// matched a token after the given time. Otherwise it returns cause.
func (n *node) loginWithoutToken(ctx context.Context, after time.Time, cause error) (*join.Membership, error) {
	m, _ := join.Find(ctx, nil, n.loginDir, n.masters)
	if m == nil {
		return nil, cause
	}
	if info, err := os.Stat(m.Path()); err != nil || info.ModTime().Before(after) || n.accepts(ctx) != nil {
		return nil, cause
	}
	n.log.Warn("using the node's login without comparing it with the token", "error", cause)
	return m, nil
}

// servedAt returns the directory of the cluster that is mounted on dir, or "" if there is no mount
// that works.
func servedAt(dir string) string {
	parent, _ := filepath.EvalSymlinks(filepath.Dir(dir)) // a missing directory has no mount
	dir = filepath.Join(parent, filepath.Base(dir))
	table, _ := cli.MountTable()
	for _, m := range slices.Backward(table) {
		if m.Dir == dir && m.IsCluster() && unix.Statfs(dir, &unix.Statfs_t{}) == nil {
			_, root, _ := strings.Cut(m.Source, ":/")
			return filepath.Join("/", root)
		}
	}
	return ""
}

// lockDir creates a directory, and locks it until the returned file is closed.
func lockDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("locking %s: %w", dir, err), f.Close())
	}
	return f, nil
}
