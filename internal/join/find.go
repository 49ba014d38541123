package join

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
)

// An address can have had several clusters, one after the other. Whether a program encrypts there,
// and which clusters it believes, is decided by the files in a directory of its user, and by what
// root of its machine has mounted, never by who answers: a machine in the middle can end a
// connection, and no more. Among these clusters who answers proves by its certificate which one it
// is.

// For returns by which membership a program dials masters: one of its user's, or one that this
// machine gives him. It is nil when there is none, and connections are not encrypted.
func For(ctx context.Context, network rpc.Network, loginDir, machineDir string, masters []string) (*Membership, error) {
	if StartedOpen(loginDir, masters) {
		return nil, nil
	}
	m, err := find(ctx, network, loginDir, masters)
	if err != nil {
		return nil, err
	}
	if m != nil {
		return cmp.Or(m.Instead(ctx, network, machineDir, masters), m), nil
	}
	if m, err = FromMachine(ctx, machineDir, masters); m != nil || err != nil {
		return m, err
	}
	return fromAnyMount(ctx, network, machineDir, masters), nil
}

// overlap reports whether two lists have an address in common.
func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(addr string) bool { return slices.Contains(b, addr) })
}

// Instead returns what this machine gives its user for the masters when another cluster than that
// of m answers there by now, and the machine has mounted it; otherwise nil.
func (m *Membership) Instead(ctx context.Context, network rpc.Network, machineDir string, masters []string) *Membership {
	if !overlap(masters, Here(machineDir)) {
		return nil
	}
	if found, foreign := findAnswering(ctx, network, []*Membership{m}, m.Known(masters)); found != nil || !foreign {
		return nil
	}
	given, err := FromMachine(ctx, machineDir, masters)
	if err != nil {
		return nil // what fails with m says more
	}
	return given
}

// Find returns the membership in a directory for the cluster that answers at the address of one of
// the masters, whether or not it names that address. When none does, it is the newest of those that
// name one of them. It is nil when there is no such membership, or the user has started a cluster
// without certificates there (NoteOpen).
func Find(ctx context.Context, network rpc.Network, dir string, masters []string) (*Membership, error) {
	if StartedOpen(dir, masters) {
		return nil, nil
	}
	return find(ctx, network, dir, masters)
}

// find is Find where no cluster without certificates has been started.
func find(ctx context.Context, network rpc.Network, dir string, masters []string) (*Membership, error) {
	kept, err := Kept(dir, masters)
	switch {
	case err != nil:
		return nil, err
	case len(kept) == 1: // dialling finds out
		return kept[0], nil
	case len(kept) > 1:
		found, _ := findAnswering(ctx, network, kept, masters)
		return cmp.Or(found, kept[0]), nil
	}
	// A login belongs to a cluster, wherever that answers now. It may be a clone, so the login's
	// own addresses are neither tried nor changed.
	all, _ := Kept(dir, nil) // a damaged login for other addresses is no reason to fail
	all = slices.DeleteFunc(all, func(m *Membership) bool { return overlap(m.formerMasters, masters) })
	found, _ := findAnswering(ctx, network, all, masters)
	if found != nil {
		found.Through = func() []string { return masters }
	}
	return found, nil
}

// probeStagger is how long one address has to itself before the next is tried as well.
const probeStagger = 40 * time.Millisecond

// findAnswering returns the first of some memberships whose cluster answers at one of the addresses, or
// nil. foreign reports that a server of some other cluster has answered. An address whose machine
// is off delays the answer by meetStagger only.
func findAnswering(ctx context.Context, network rpc.Network, among []*Membership, addrs []string) (found *Membership, foreign bool) {
	if len(among) == 0 {
		return nil, false
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type outcome struct {
		found   *Membership
		foreign bool
	}
	outcomes := make(chan outcome, len(addrs))
	for started, ended := 0, 0; ended < len(addrs); {
		var stagger <-chan time.Time
		if started < len(addrs) {
			addr := addrs[started]
			started, stagger = started+1, time.After(probeStagger)
			wg.Go(func() {
				var o outcome
				for _, m := range among {
					err := m.probe(ctx, network, addr)
					if err == nil {
						o.found = m
					}
					if o.foreign = errors.Is(err, dfserr.ErrNoAccess); !o.foreign {
						break
					}
				}
				outcomes <- o
			})
		}
		select {
		case o := <-outcomes:
			if o.found != nil {
				return o.found, foreign
			}
			ended, foreign = ended+1, foreign || o.foreign
		case <-stagger:
		}
	}
	return nil, foreign
}

// Kept returns the memberships in a directory for clusters of one of the masters, or all if masters
// is nil, the newest first. There are none without a directory. What is wrong with files of other
// clusters does not matter, and with those of these only if none is left.
func Kept(dir string, masters []string) ([]*Membership, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var kept []*Membership
	var errs []error
	written := map[*Membership]time.Time{}
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), suffix) || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		path := filepath.Join(dir, e.Name())
		of, _, err := read(path)
		if err != nil || masters != nil && !overlap(masters, of.Masters) {
			continue
		}
		m, err := Load(path)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if info, err := e.Info(); err == nil {
			written[m] = info.ModTime()
		}
		kept = append(kept, m)
	}
	if len(kept) == 0 {
		return nil, errors.Join(errs...)
	}
	slices.SortStableFunc(kept, func(a, b *Membership) int { return written[b].Compare(written[a]) })
	return kept, nil
}

// Path returns the file that has the membership, "" if there is none.
func (m *Membership) Path() string { return m.path }

// Prefer makes the membership the newest in its directory.
func (m *Membership) Prefer() error { return os.Chtimes(m.path, time.Time{}, time.Now()) }

// probeTimeout bounds a look at who answers at an address.
const probeTimeout = time.Second

// probe returns nil when a master of the membership's cluster answers at an address, and ErrNoAccess
// when it is somebody else who encrypts.
func (m *Membership) probe(ctx context.Context, network rpc.Network, address string) error {
	return probe(ctx, network, address, m.Holder.Authority())
}

func probe(ctx context.Context, network rpc.Network, address string, authority auth.KeyHash) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := cmp.Or(network, rpc.TCP()).Dial(ctx, address)
	if err != nil {
		return err
	}
	defer conn.Close()
	config := auth.Newcomer(authority)
	config.NextProtos = []string{"h2"} // as gRPC wants it
	return tls.Client(conn, config).HandshakeContext(ctx)
}

// IsStranger reports whether somebody answers at an address who encrypts, and is no master of the
// membership's cluster.
func (m *Membership) IsStranger(ctx context.Context, network rpc.Network, address string) bool {
	return errors.Is(m.probe(ctx, network, address), dfserr.ErrNoAccess)
}

// Explain returns why the masters could not be dialled with the membership: err, or, where another
// cluster is at the address by now, what to do about it.
func (m *Membership) Explain(ctx context.Context, network rpc.Network, masters []string, err error) error {
	if m == nil || m.path == "" || dfserr.IsRefused(err) || !errors.Is(err, dfserr.ErrNoAccess) && !errors.Is(err, dfserr.ErrUnavailable) {
		return err
	}
	cluster := m.Holder.Identity().Cluster
	ctx, cancel := context.WithTimeout(ctx, probeTimeout) // for all addresses: the caller has waited long enough
	defer cancel()
	for _, address := range masters {
		met := m.probe(ctx, network, address)
		var open tls.RecordHeaderError
		switch {
		case errors.As(met, &open):
			return dfserr.Errorf(dfserr.ErrNoAccess, "whoever answers at %s does not encrypt, as cluster %s does, to which you have logged in there. If that cluster is gone, 'dfs logout %s' forgets it", address, cluster, address)
		case errors.Is(met, dfserr.ErrNoAccess):
			return dfserr.Errorf(dfserr.ErrNoAccess, "whoever answers at %s is not of cluster %s, to which you have logged in there. For another cluster there is 'dfs login %s TOKEN'; 'dfs logout %s' forgets the old one", address, cluster, address, address)
		}
	}
	return err
}

// openSuffix ends the names of files that say where a cluster without certificates runs.
const openSuffix = ".open"

// openFile returns the file that says that a cluster without certificates has an address of this
// machine. Homes are shared between machines, and containers have loopback addresses of their own:
// so the name also says of which.
func openFile(dir, address string) string {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	network, _ := os.Readlink("/proc/self/ns/net")
	here := sha256.Sum256(append(boot, network...))
	return filepath.Join(dir, fmt.Sprintf("%s.%x%s", address, here[:4], openSuffix))
}

// NoteOpen notes that this user starts a cluster without certificates at an address, so that its
// programs connect without encryption there, also if they have logged in to another cluster that
// had the address. That counts as long as a process has the returned file open, or has inherited
// it.
func NoteOpen(dir, address string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(openFile(dir, address), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// StartedOpen reports whether NoteOpen counts for one of the masters.
func StartedOpen(dir string, masters []string) bool {
	return slices.ContainsFunc(masters, func(address string) bool {
		f, err := os.Open(openFile(dir, address))
		if err != nil {
			return false
		}
		defer f.Close()
		return dfserr.IsLocked(unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB))
	})
}
