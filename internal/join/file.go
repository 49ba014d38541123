package join

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/accounts"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/platform"
	"dfs/internal/rpc"
)

// Membership is a member's certificate and the addresses of its cluster's masters.
type Membership struct {
	Masters []string // host:port
	Holder  *auth.Holder
	// Deployment is the masters' deployment. Servers of any other deployment refuse the member.
	Deployment dfs.Deployment
	// Through, if not nil, returns the addresses to dial in place of Masters. The member then names
	// no deployment, and saves no addresses.
	Through func() []string
	// ClockBehind is how far this machine's clock was behind the master's when it joined. It is
	// negative if the clock was ahead.
	ClockBehind time.Duration
	// EndedKeys describes the keys of earlier logins under this name that are no longer valid. Save
	// does not store it.
	EndedKeys []string
	// Unrecorded says why a restore of the masters could readmit those logins, or is empty. Save
	// does not store it.
	Unrecorded string
	// Authority is the key of the cluster's CA, in PEM. It is set only when a master has just
	// joined, and Save does not store it.
	Authority []byte
	// ReplacedClass is the class of the chunkserver that the member has just replaced. Save does
	// not store it.
	ReplacedClass string
	// Classes are those of the other chunkservers when this one joined, if each had a class. Save
	// does not store them.
	Classes []string

	mu      sync.Mutex
	learned []string // guarded by mu; addresses in addition to Masters

	formerMasters []string                                   // from before a relocation; a clone's original may run there
	path          string                                     // the file that stores it; "" if not saved yet
	renew         func(context.Context) (*Membership, error) // set if a local mount issued it; nil: the master renews it
}

// Dial returns the options for dialling as the member. A nil Membership dials without encryption,
// and pools that share its options stay with the servers of one user.
func (m *Membership) Dial() rpc.PoolOptions {
	if m == nil {
		return rpc.PoolOptions{ServerUser: new(rpc.ServerUser)}
	}
	o := rpc.PoolOptions{TLS: m.Holder.Client, Held: m.Holder.Held}
	if m.Through == nil {
		o.Deployment = &m.Deployment
	}
	return o
}

// The lines before the PEM blocks of a file. Only a relocated cluster has the last two.
const (
	mastersLine    = "masters: "
	deploymentLine = "deployment: "
	leftLine       = "left: "
)

// Save atomically writes the membership to a file that only its owner may read. It creates the
// directory if necessary.
func (m *Membership) Save(path string) error {
	text, err := m.Holder.Marshal()
	if err != nil {
		return err
	}
	masters := m.Masters
	if m.Through == nil {
		masters = m.Known(nil)
	}
	head := mastersLine + strings.Join(masters, ",") + "\n"
	if m.Deployment != "" {
		head += deploymentLine + string(m.Deployment) + "\n" + leftLine + strings.Join(m.formerMasters, ",") + "\n"
	}
	if err := writePrivate(path, append([]byte(head), text...)); err != nil {
		return err
	}
	m.path = path
	return nil
}

// Known returns the addresses at which to look for a master: those that the member has learned,
// most recent first, and then addrs. A nil Membership returns only addrs.
func (m *Membership) Known(addrs []string) []string {
	if m == nil {
		return slices.Clone(addrs)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Through != nil {
		return rpc.Addresses(m.learned, m.Through(), addrs)
	}
	return rpc.Addresses(m.learned, m.Masters, addrs)
}

// Learn records the masters' addresses, the leader's first, in memory and in the file. It preserves
// the file's modification time, because that decides which of several logins is preferred.
func (m *Membership) Learn(addrs []string) error {
	if m == nil {
		return nil
	}
	before := m.Known(nil)
	m.mu.Lock()
	m.learned = slices.Clone(addrs)
	m.mu.Unlock()
	if m.path == "" || m.Through != nil || slices.Equal(m.Known(nil), before) {
		return nil
	}
	info, err := os.Stat(m.path)
	if err != nil {
		return err
	}
	now, err := Load(m.path) // the user may have logged in again meanwhile
	if err != nil {
		return err
	}
	now.learned = addrs
	return errors.Join(now.Save(m.path), os.Chtimes(m.path, time.Time{}, info.ModTime()))
}

// Relocate moves a saved login to the deployment whose masters are at the given addresses.
func (m *Membership) Relocate(masters []string) error {
	old := m.path
	m.formerMasters = slices.DeleteFunc(rpc.Addresses(m.Masters, m.formerMasters), func(addr string) bool { return slices.Contains(masters, addr) })
	m.Masters, m.Deployment = masters, dfs.DeploymentAt(masters)
	if err := m.Save(FileIn(filepath.Dir(old), m)); err != nil || m.path == old {
		return err
	}
	return os.Remove(old)
}

// writePrivate replaces a file with a synced one that only its owner may read.
func writePrivate(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return platform.ReplaceFile(path, text, 0o600)
}

// MakePublicDir creates a directory and any missing parents with mode 0755, regardless of the
// umask. It leaves existing directories unchanged.
func MakePublicDir(dir string) error {
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		return nil
	}
	err := os.Mkdir(dir, 0o755)
	if errors.Is(err, fs.ErrNotExist) {
		if err = MakePublicDir(filepath.Dir(dir)); err == nil {
			err = os.Mkdir(dir, 0o755)
		}
	}
	if err != nil {
		return err
	}
	return os.Chmod(dir, 0o755)
}

// Load reads what Save has written. Errors: fs.ErrNotExist, fs.ErrPermission, ErrCorrupt.
func Load(path string) (*Membership, error) {
	m, text, err := read(path)
	if err != nil {
		return nil, err
	}
	if m.Holder, err = auth.ParseHolder(text); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return m, nil
}

// read returns a file's membership without its certificate, and the PEM blocks.
func read(path string) (m *Membership, text []byte, err error) {
	text, err = os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	take := func(prefix string) (value string, ok bool) {
		line, rest, _ := bytes.Cut(text, []byte("\n"))
		if value, ok = strings.CutPrefix(string(line), prefix); !ok {
			return "", false
		}
		text = rest
		return value, true
	}
	masters, ok := take(mastersLine)
	if !ok {
		return nil, nil, dfserr.Errorf(dfserr.ErrCorrupt, "%s does not begin with %q", path, mastersLine)
	}
	deployment, _ := take(deploymentLine)
	left, _ := take(leftLine)
	return &Membership{
		Masters: strings.Split(masters, ","), Deployment: dfs.Deployment(deployment),
		formerMasters: strings.FieldsFunc(left, func(r rune) bool { return r == ',' }), path: path,
	}, text, nil
}

// noHomeDir is the configuration directory of a user without a home directory. No user can create
// files there. A world-writable directory would be unsafe, because another user could plant a
// certificate in it.
const noHomeDir = "/proc/HOME-is-not-set"

// ConfigDir returns the directory of this user's dfs configuration.
func ConfigDir() string {
	dir, err := os.UserConfigDir()
	if err != nil { // for example in a mount that starts at boot
		dir = noHomeDir
		if home := accounts.System().Home(uint32(os.Getuid())); home != "" {
			dir = filepath.Join(home, ".config")
		}
	}
	return filepath.Join(dir, "dfs")
}

// DefaultDir returns the directory of this user's logins.
func DefaultDir() string { return filepath.Join(ConfigDir(), "login") }

// suffix ends the name of each membership file.
const suffix = ".pem"

// FileIn returns the path in dir of the membership file for m's cluster and deployment.
func FileIn(dir string, m *Membership) string {
	name := m.Holder.Identity().Cluster.String()
	if m.Deployment != "" {
		name += "-" + string(m.Deployment)
	}
	return filepath.Join(dir, name+suffix)
}
