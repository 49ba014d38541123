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

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/hosts"
	"dfs/internal/platform"
	"dfs/internal/rpc"
	"dfs/internal/wording"
)

// Several clusters may have used one address over time. Whether a program encrypts its connections
// to that address, and which clusters it trusts, depends only on the user's login directory and on
// what root has mounted on the machine. It never depends on the server that answers, so a man in
// the middle can do no more than break the connection. The server's certificate then proves which
// of the trusted clusters it belongs to.

// For returns the membership with which a program dials the masters: one of the user's logins, or
// one that a mount on this machine issues. It returns nil if there is none, and connections are
// then not encrypted.
func For(ctx context.Context, network rpc.Network, loginDir, machineDir string, masters []string) (*Membership, error) {
	if IsMarkedUnencrypted(loginDir, masters) {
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

// overlap reports whether two lists have an address in common, in any spelling.
func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(addr string) bool {
		return slices.ContainsFunc(b, func(other string) bool { return addr == other || hosts.Match(addr, other) })
	})
}

// Instead returns a membership issued by a local mount if a cluster other than m's now answers at
// the masters' addresses and this machine has mounted that cluster. Otherwise it returns nil.
func (m *Membership) Instead(ctx context.Context, network rpc.Network, machineDir string, masters []string) *Membership {
	if !overlap(masters, Here(machineDir)) {
		return nil
	}
	if found, foreign := findAnswering(ctx, network, []*Membership{m}, m.Known(masters)); found != nil || !foreign {
		return nil
	}
	given, err := FromMachine(ctx, machineDir, masters)
	if err != nil {
		return nil // the error from dialling with m is more informative
	}
	return given
}

// Find returns the membership in dir for the cluster that answers at one of the masters' addresses,
// whether or not the membership lists that address. If no cluster answers, it returns the newest
// membership that lists one of the addresses. It returns nil if there is no such membership, or if
// the user has started an unencrypted cluster there (MarkUnencrypted).
func Find(ctx context.Context, network rpc.Network, dir string, masters []string) (*Membership, error) {
	if IsMarkedUnencrypted(dir, masters) {
		return nil, nil
	}
	return find(ctx, network, dir, masters)
}

// find is Find without the check for an unencrypted cluster.
func find(ctx context.Context, network rpc.Network, dir string, masters []string) (*Membership, error) {
	kept, err := Kept(dir, masters)
	switch {
	case err != nil:
		return nil, err
	case len(kept) == 1: // no need to probe: dialling verifies the cluster
		return kept[0], nil
	case len(kept) > 1:
		found, _ := findAnswering(ctx, network, kept, masters)
		return cmp.Or(found, kept[0]), nil
	}
	// A login is valid for its cluster at any address. The cluster that answers may be a clone, so
	// the login's own addresses are neither tried nor changed.
	all, _ := Kept(dir, nil) // a damaged login for other addresses is no reason to fail
	all = slices.DeleteFunc(all, func(m *Membership) bool { return overlap(m.formerMasters, masters) })
	found, _ := findAnswering(ctx, network, all, masters)
	if found != nil {
		found.Through = func() []string { return masters }
	}
	return found, nil
}

// probeStagger is the delay before the next address is probed in parallel.
const probeStagger = 40 * time.Millisecond

// findAnswering returns the first of the memberships whose cluster answers at one of the addresses,
// or nil. foreign reports whether a server of another cluster answered. An unreachable address
// delays the result by only probeStagger.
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

// Kept returns the memberships saved in dir that list one of the masters, or all of them if masters
// is nil, newest first. A missing directory has none. Kept ignores damaged files of other clusters,
// and reports a damaged matching file only if no usable membership remains.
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

// Path returns the file that stores the membership, or "" if there is none.
func (m *Membership) Path() string { return m.path }

// Prefer makes the membership the newest in its directory.
func (m *Membership) Prefer() error { return os.Chtimes(m.path, time.Time{}, time.Now()) }

// probeTimeout bounds the probe of one address.
const probeTimeout = time.Second

// probe returns nil if a master of the membership's cluster answers at the address, and ErrNoAccess
// if another TLS server does.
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
	config.NextProtos = []string{"h2"} // gRPC requires this
	return tls.Client(conn, config).HandshakeContext(ctx)
}

// IsForeignServer reports whether a TLS server answers at the address that is not a master of the
// membership's cluster.
func (m *Membership) IsForeignServer(ctx context.Context, network rpc.Network, address string) bool {
	return errors.Is(m.probe(ctx, network, address), dfserr.ErrNoAccess)
}

// Explain improves err, the error from dialling the masters with the membership. If another cluster
// now answers at one of the addresses, it returns an error that says what to do. Otherwise it
// returns err.
func (m *Membership) Explain(ctx context.Context, network rpc.Network, masters []string, err error) error {
	if m == nil || m.path == "" || dfserr.IsRefused(err) || !errors.Is(err, dfserr.ErrNoAccess) && !errors.Is(err, dfserr.ErrUnavailable) {
		return err
	}
	cluster := m.Holder.Identity().Cluster
	ctx, cancel := context.WithTimeout(ctx, probeTimeout) // shared by all addresses: the caller has already waited
	defer cancel()
	for _, address := range masters {
		met := m.probe(ctx, network, address)
		var open tls.RecordHeaderError
		switch {
		case errors.As(met, &open):
			return dfserr.Errorf(dfserr.ErrNoAccess,
				"the server at %s does not use TLS, but your login for that address is for the encrypted cluster %s. "+
					"If that cluster no longer exists, remove the login with 'dfs logout %s'",
				address, cluster, wording.Quote(address))
		case errors.Is(met, dfserr.ErrNoAccess):
			return dfserr.Errorf(dfserr.ErrNoAccess,
				"the server at %s does not belong to cluster %s, to which you logged in at that address. "+
					"Run 'dfs login %s TOKEN' to log in to the other cluster, or 'dfs logout %s' to remove the old login",
				address, cluster, wording.Quote(address), wording.Quote(address))
		}
	}
	return err
}

// openSuffix ends the names of the files that mark the address of an unencrypted cluster.
const openSuffix = ".open"

// openFile returns the path of the marker file for an unencrypted cluster at a local address.
// Machines share home directories, and containers have their own loopback addresses, so the name
// also identifies the boot and the network namespace.
func openFile(dir, address string) string {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	network, _ := os.Readlink("/proc/self/ns/net")
	here := sha256.Sum256(append(boot, network...))
	return filepath.Join(dir, fmt.Sprintf("%s.%x%s", address, here[:4], openSuffix))
}

// MarkUnencrypted records that this user is starting an unencrypted cluster at the address. The
// user's programs then connect there without encryption, even if the user has logged in to another
// cluster that had the address. The record is valid while any process has the returned file open,
// including by inheritance.
func MarkUnencrypted(dir, address string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(openFile(dir, address), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := platform.Lock(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// IsMarkedUnencrypted reports whether a MarkUnencrypted record is valid for one of the masters.
func IsMarkedUnencrypted(dir string, masters []string) bool {
	return slices.ContainsFunc(masters, func(address string) bool {
		f, err := os.Open(openFile(dir, address))
		if err != nil {
			return false
		}
		defer f.Close()
		return platform.Locked(f)
	})
}
