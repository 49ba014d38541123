package kube

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/pflag"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/join"
)

// The keys of the controller's Secret.
const (
	// joinKey is the private key with which every controller presents a token. It is stored before
	// its first use and never changes. The masters accept a used token again with the same key, so
	// a controller that is killed before it has stored the login loses nothing.
	joinKey    = "key"
	loginKey   = "login"    // the login, in the format of its file
	tokenIDKey = "token-id" // the id of the token that gave the login
)

// The keys of the nodes' Secret.
const (
	tokenKey = "token"
	pathKey  = "path" // the directory to which the token confines a node
)

const (
	// checkEvery is how often the controller checks both Secrets.
	checkEvery = time.Minute
	// recheckAfter replaces checkEvery after a failure.
	recheckAfter = 10 * time.Second
	// nodeTokenLife is the lifetime of a node token. The controller replaces it after half of that.
	nodeTokenLife = 7 * 24 * time.Hour
	// nodeTokenJoins is the most that the masters allow.
	nodeTokenJoins = 1000
	// maxConflicts bounds the attempts to write a Secret that another controller keeps changing.
	maxConflicts = 5
)

// Credentials keeps the controller's login and the nodes' token in Secrets. It implements
// csi.Credentials, and does nothing without its flags. It is not safe for concurrent use.
type Credentials struct {
	secrets                            secrets
	tokenFile, loginSecret, nodeSecret string

	cluster cluster // set by Login
	log     hclog.Logger
	ignored string // the id of a token that the log has reported as unused
	// made is the last node token that this process created. It is used again if the Secret could
	// not be written, so that a lasting failure does not create a token at each attempt.
	made string
}

// NewCredentials returns the credentials of the pod in which the process runs.
func NewCredentials(env *cli.Env) *Credentials { return &Credentials{secrets: secretsOf(env)} }

// AddFlags adds the flags that name the token and the Secrets.
func (k *Credentials) AddFlags(flags *pflag.FlagSet) {
	flags.StringVar(&k.loginSecret, "login-secret", "", "Kubernetes Secret in which the controller keeps its login")
	flags.StringVar(&k.tokenFile, "token-file", "", "with --login-secret: file with a provisioner's token, which the controller uses once")
	flags.StringVar(&k.nodeSecret, "node-secret", "", "with --login-secret: Kubernetes Secret in which the controller keeps a token for the nodes")
}

// Login leaves a login in loginDir that the masters accept: the stored one, or one from a new
// token. Its errors say what to do.
func (k *Credentials) Login(ctx context.Context, masters []string, loginDir string, log hclog.Logger) error {
	if k.loginSecret == "" {
		if k.tokenFile != "" || k.nodeSecret != "" {
			return errors.New("--token-file and --node-secret require --login-secret")
		}
		return nil
	}
	k.cluster, k.log = cluster{masters, loginDir}, log
	_, err := k.login(ctx)
	return err
}

// Keep stores each renewed login and keeps the nodes' token usable, until ctx ends. It replaces a
// refused login. It dials by itself, because the driver's client may still use an earlier login.
func (k *Credentials) Keep(ctx context.Context, _ *client.Client, log hclog.Logger) {
	for k.loginSecret != "" {
		pause := checkEvery
		if err := k.check(ctx); err != nil && ctx.Err() == nil {
			log.Error("cannot maintain the credentials; new nodes may be unable to log in", "error", err)
			pause = recheckAfter
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			if err := k.leaveLogin(context.WithoutCancel(ctx)); err != nil {
				log.Warn("cannot make sure that the Secret has the login for the next controller", "error", err)
			}
			return
		}
	}
}

// leaveLogin refills a Secret that was emptied by the upgrade that now stops the controller.
func (k *Credentials) leaveLogin(ctx context.Context) error {
	s, err := k.secrets.get(ctx, k.loginSecret)
	if err == nil && len(s.Data[loginKey]) == 0 {
		_, err = k.refill(ctx, s)
	}
	return err
}

// check brings both Secrets up to date.
func (k *Credentials) check(ctx context.Context) error {
	m, err := k.login(ctx)
	if err != nil || k.nodeSecret == "" {
		return err
	}
	return k.offerNodeToken(ctx, m)
}

// login returns the controller's login, which is then both in the Secret and in the directory.
func (k *Credentials) login(ctx context.Context) (m *join.Membership, err error) {
	for range maxConflicts {
		if m, err = k.tryLogin(ctx); !errors.Is(err, errConflict) {
			break
		}
	}
	return m, err
}

// tryLogin uses the token only if the masters accept no stored login. What a token grants shows
// only after its use, and by then it has displaced the member with its name.
func (k *Credentials) tryLogin(ctx context.Context) (*join.Membership, error) {
	s, err := k.secrets.get(ctx, k.loginSecret)
	if err != nil {
		return nil, err
	}
	stored, err := k.install(s.Data[loginKey])
	if stored == nil && err == nil {
		stored, err = k.refill(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	refusal := errors.New("the controller has no login")
	if stored != nil {
		if refusal = k.cluster.accepts(ctx); refusal != nil && !refused(refusal) {
			return nil, k.cluster.unreachable(refusal)
		}
	}
	token, err := k.readToken()
	if refusal == nil {
		if err == nil && token.ID() != string(s.Data[tokenIDKey]) && token.ID() != k.ignored {
			k.ignored = token.ID()
			k.log.Info("not using the token, because the controller's login works; to replace that login, expel it first",
				"member", stored.Holder.Identity().String())
		}
		return k.storeRenewed(ctx, s, stored)
	}
	if err == nil {
		var m *join.Membership
		if m, err = k.useToken(ctx, s, token, stored); !refused(err) {
			return m, err
		}
	}
	return nil, fmt.Errorf("%w, and cannot log in: %w. %s", refusal, err, k.newTokenAdvice(stored))
}

// newTokenAdvice says how to replace a login, which may be nil.
func (k *Credentials) newTokenAdvice(m *join.Membership) string {
	name, path := "NAME", "DIR"
	if m != nil {
		name, path = m.Holder.Identity().ID, m.Holder.Users().Path
	}
	return fmt.Sprintf("Create a token with 'dfs admin token client %s --root --path %s --provisioner', "+
		"and pass it to '%s --set token=TOKEN'. If the token is in a Secret of your own, replace it there instead, and restart the controller",
		name, path, k.secrets.helmUpgrade(k.loginSecret))
}

// readToken returns the token that the administrator has passed to the chart.
func (k *Credentials) readToken() (auth.Token, error) {
	text, err := os.ReadFile(k.tokenFile)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(text) == 0 {
		return auth.Token{}, errors.New("it was given no token")
	}
	if err != nil {
		return auth.Token{}, err
	}
	return auth.ParseToken(string(text))
}

// install returns the login that a Secret holds, or nil if it has none that can be read. It saves
// the login in the directory, unless a renewed copy is already there.
func (k *Credentials) install(text []byte) (*join.Membership, error) {
	if len(text) == 0 {
		return nil, nil
	}
	stored, _, err := viaFile(k.cluster.loginDir, text, join.Load)
	if errors.Is(err, dfserr.ErrCorrupt) {
		k.log.Warn("ignoring the damaged login in the Secret", "secret", k.loginSecret, "error", err)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	path := join.FileIn(k.cluster.loginDir, stored)
	if own, err := join.Load(path); err == nil && supersedes(own, stored) {
		return stored, nil
	}
	return stored, stored.Save(path)
}

// supersedes reports whether a is a renewal of b.
func supersedes(a, b *join.Membership) bool {
	return a.Holder.Identity() == b.Holder.Identity() && a.Holder.Ends().After(b.Holder.Ends())
}

// storeRenewed writes the directory's login to the Secret if a client has renewed it.
func (k *Credentials) storeRenewed(ctx context.Context, s *secret, stored *join.Membership) (*join.Membership, error) {
	own, err := join.Load(join.FileIn(k.cluster.loginDir, stored))
	if err != nil || !supersedes(own, stored) {
		return stored, err
	}
	return own, k.store(ctx, s, own)
}

// refill writes the directory's login to a Secret that has lost it, as when an upgrade has replaced
// the object. It returns nil if there is no such login, or the masters refuse it.
func (k *Credentials) refill(ctx context.Context, s *secret) (*join.Membership, error) {
	own, _ := join.Find(ctx, nil, k.cluster.loginDir, k.cluster.masters) // a damaged login is replaced
	if own == nil || refused(k.cluster.accepts(ctx)) {
		return nil, nil
	}
	k.log.Warn("the Secret has lost the controller's login; storing it again", "secret", k.loginSecret)
	return own, k.store(ctx, s, own)
}

// store copies a login from its file to the Secret.
func (k *Credentials) store(ctx context.Context, s *secret, m *join.Membership) error {
	text, err := os.ReadFile(m.Path())
	if err != nil {
		return err
	}
	return k.secrets.set(ctx, s, map[string][]byte{loginKey: text})
}

// useToken logs in, and stores the login. A login that replaces an earlier one must be for the same
// directory of the same cluster, because the existing volumes are there. If the token is at fault,
// the error satisfies refused.
func (k *Credentials) useToken(ctx context.Context, s *secret, token auth.Token, earlier *join.Membership) (*join.Membership, error) {
	refuse := func(format string, args ...any) (*join.Membership, error) {
		return nil, dfserr.Errorf(dfserr.ErrNoAccess, format, args...)
	}
	if token.Role != auth.Client {
		return refuse("the token is for the role %s, and not for a provisioner", token.Role)
	}
	if earlier != nil && earlier.Holder.Authority() != token.CA {
		return refuse("the token is not for cluster %s, which has this installation's volumes", earlier.Holder.Identity().Cluster)
	}
	key, text, err := viaFile(k.cluster.loginDir, s.Data[joinKey], join.KeptKey)
	if err != nil {
		return nil, fmt.Errorf("the entry %q of the Secret %s: %w", joinKey, k.loginSecret, err)
	}
	if len(s.Data[joinKey]) == 0 {
		if err := k.secrets.set(ctx, s, map[string][]byte{joinKey: text}); err != nil {
			return nil, err
		}
	}
	m, err := key.Join(ctx, nil, k.cluster.masters, token, "")
	switch {
	case refused(err):
		return nil, err
	case errors.Is(err, dfserr.ErrInvalid): // a token with a prefix demands a name
		return refuse("%v", err)
	case err != nil:
		return nil, k.cluster.unreachable(err)
	case !m.Holder.Identity().Provisioner:
		return refuse("the token was created without --provisioner")
	case earlier != nil && m.Holder.Users().Path != earlier.Holder.Users().Path:
		return refuse("the token is for %s, but this installation's volumes are in %s (to give those up, empty the Secret %s)",
			m.Holder.Users().Path, earlier.Holder.Users().Path, k.loginSecret)
	}
	_, text, err = viaFile(k.cluster.loginDir, nil, func(path string) (*join.Membership, error) { return m, m.Save(path) })
	if err == nil {
		err = k.secrets.set(ctx, s, map[string][]byte{loginKey: text, tokenIDKey: []byte(token.ID())})
	}
	if err != nil {
		return nil, err
	}
	k.log.Info("logged in", "member", m.Holder.Identity().String())
	return m, m.Save(join.FileIn(k.cluster.loginDir, m))
}

// viaFile adapts a function of package join, which keeps keys and logins in files, to the entry of
// a Secret. It calls use with a temporary file that has the text, or does not exist if the text is
// empty. It also returns what the file holds afterwards.
func viaFile[T any](dir string, text []byte, use func(path string) (*T, error)) (_ *T, after []byte, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, nil, err
	}
	temp, err := os.MkdirTemp(dir, ".secret-")
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	path := filepath.Join(temp, "entry")
	if len(text) > 0 {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			return nil, nil, err
		}
	}
	value, err := use(path)
	if err == nil {
		after, err = os.ReadFile(path)
	}
	return value, after, err
}

// offerNodeToken replaces the nodes' token unless the masters list it as usable. That covers a
// token that has expired, is used up, was revoked, or was lost in a restore from a backup.
func (k *Credentials) offerNodeToken(ctx context.Context, m *join.Membership) error {
	// The Secret is read first, so that the list includes a token that another controller has just
	// stored.
	s, err := k.secrets.get(ctx, k.nodeSecret)
	if err != nil {
		return err
	}
	c, err := k.cluster.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	usable, err := c.Admin().JoinTokens(ctx)
	if err != nil {
		return fmt.Errorf("cannot list the node tokens: %w", err)
	}
	fresh := func(text string) bool {
		t, err := auth.ParseToken(text)
		return err == nil && time.Until(t.Ends) > nodeTokenLife/2 &&
			slices.ContainsFunc(usable, func(u client.Token) bool { return u.ID == t.ID() })
	}
	path := m.Holder.Users().Path
	if fresh(string(s.Data[tokenKey])) && string(s.Data[pathKey]) == path {
		return nil
	}
	if !fresh(k.made) {
		k.made, err = c.Admin().CreateJoinToken(ctx, client.TokenOptions{
			Role: string(auth.Client), NamePrefix: m.Holder.Identity().ID, Life: nodeTokenLife, Joins: nodeTokenJoins,
			Users: &client.Users{Path: path},
		})
		if err != nil {
			return fmt.Errorf("cannot create a node token: %w", err)
		}
	}
	err = k.secrets.set(ctx, s, map[string][]byte{tokenKey: []byte(k.made), pathKey: []byte(path)})
	if errors.Is(err, errConflict) { // the next check examines the other controller's token
		return nil
	}
	return err
}
