package join

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
)

// Membership is a certificate and the masters of the cluster that it is for.
type Membership struct {
	Masters []string // host:port
	Holder  *auth.Holder
	// ClockBehind is by how much this machine's clock was behind the master's when it joined; below
	// 0: ahead.
	ClockBehind time.Duration
	// Authority has the key of the cluster's CA, in PEM, when a master has just joined. It is not
	// kept with the rest.
	Authority []byte

	mu      sync.Mutex
	learned []string // guarded by mu; besides Masters

	path  string                                     // where it is kept; "": nowhere yet
	renew func(context.Context) (*Membership, error) // of one that this machine has given; nil: by the master
}

// Dial returns what it takes to dial as the member; a nil one dials without encryption.
func (m *Membership) Dial() rpc.PoolOptions {
	if m == nil {
		return rpc.PoolOptions{}
	}
	return rpc.PoolOptions{TLS: m.Holder.Client, Held: m.Holder.Held}
}

// mastersLine begins the line before the PEM blocks of a file.
const mastersLine = "masters: "

// Save writes the membership to a file that only its owner may read; its directory is made. The
// file has the old content or the new one, whatever happens.
func (m *Membership) Save(path string) error {
	text, err := m.Holder.Marshal()
	if err != nil {
		return err
	}
	text = fmt.Appendf(nil, "%s%s\n%s", mastersLine, strings.Join(m.Known(nil), ","), text)
	if err := writeDurably(path, text); err != nil {
		return err
	}
	m.path = path
	return nil
}

// Known returns where to look for a master of the cluster: where the member has heard that they
// are, the newest word first, and the addresses given. A nil Membership has heard nothing.
func (m *Membership) Known(addrs []string) []string {
	if m == nil {
		return slices.Clone(addrs)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return rpc.Addresses(m.learned, m.Masters, addrs)
}

// Learn notes where masters are, the leading one first, also in the file, which stays as old as it
// is: the newest one counts where there are several.
func (m *Membership) Learn(addrs []string) error {
	if m == nil {
		return nil
	}
	before := m.Known(nil)
	m.mu.Lock()
	m.learned = slices.Clone(addrs)
	m.mu.Unlock()
	if m.path == "" || slices.Equal(m.Known(nil), before) {
		return nil
	}
	info, err := os.Stat(m.path)
	if err != nil {
		return err
	}
	return errors.Join(m.Save(m.path), os.Chtimes(m.path, time.Time{}, info.ModTime()))
}

// writeDurably replaces a file that only its owner may read.
func writeDurably(path string, text []byte) error {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".new-*") // it is readable by its owner only
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// MakePublicDir makes a directory, and what is missing above it, that everybody may pass and list,
// whatever this process's umask says. One that exists is left as it is.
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
	masters, text, err := read(path)
	if err != nil {
		return nil, err
	}
	h, err := auth.ParseHolder(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &Membership{Masters: masters, Holder: h, path: path}, nil
}

// read returns the masters in a file, and what stands behind them.
func read(path string) (masters []string, text []byte, err error) {
	text, err = os.ReadFile(path)
	if err != nil {
		return nil, nil, err
	}
	first, text, _ := bytes.Cut(text, []byte("\n"))
	list, ok := strings.CutPrefix(string(first), mastersLine)
	if !ok {
		return nil, nil, dfserr.Errorf(dfserr.ErrCorrupt, "%s does not begin with %q", path, mastersLine)
	}
	return strings.Split(list, ","), text, nil
}

// nowhere is where settings are of a user without a home directory: nothing can be made there, by
// nobody. In a directory that everybody writes to, somebody else could have put a certificate
// first.
const nowhere = "/proc/HOME-is-not-set"

// ConfigDir returns where this user's settings of dfs are.
func ConfigDir() string {
	dir, err := os.UserConfigDir()
	if err != nil { // as for who mounts at boot
		dir = nowhere
		if u, err := user.Current(); err == nil && u.HomeDir != "" {
			dir = filepath.Join(u.HomeDir, ".config")
		}
	}
	return filepath.Join(dir, "dfs")
}

// DefaultDir returns where the certificates of this user's programs are.
func DefaultDir() string { return filepath.Join(ConfigDir(), "login") }

// suffix is that of the files in a directory of memberships.
const suffix = ".pem"

// FileIn returns where a directory of memberships keeps that of a cluster.
func FileIn(dir string, m *Membership) string {
	return filepath.Join(dir, m.Holder.Identity().Cluster.String()+suffix)
}
