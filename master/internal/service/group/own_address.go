package group

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/hosts"
	"dfs/master/datadir"
	dfsv1 "dfs/proto/dfs/v1"
)

// A master checks here whether it runs at its recorded address (docs/design/masters.md).

// ownAddresses is what a master that listens on all interfaces has learned about its own addresses.
type ownAddresses struct {
	// source is the local address of the last connection on which another master answered.
	source atomic.Pointer[string]
	own    sync.Map // addresses that are known to reach this process
}

// lookupTimeout bounds a DNS lookup.
const lookupTimeout = time.Second

// Hostless reports whether an address names no machine: it is empty, or means all interfaces.
func Hostless(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err != nil || host == "" || net.ParseIP(host).IsUnspecified()
}

// listensAt reports whether dialing an address reaches this process.
func (n *Node) listensAt(addr string) bool {
	if _, known := n.ownAddrs.own.Load(addr); known {
		return true
	}
	own := Reaches(n.ctx, addr, n.Addr)
	if own {
		n.ownAddrs.own.Store(addr, nil)
	}
	return own
}

// Reaches reports whether an address leads to a listener of this machine.
func Reaches(ctx context.Context, addr, listener string) bool {
	if !Hostless(listener) {
		return addr == listener
	}
	host, port, _ := net.SplitHostPort(addr)
	_, own, _ := net.SplitHostPort(listener)
	return !Hostless(addr) && port == own && isOwnHost(ctx, host)
}

// isOwnHost reports whether a name or an IP address belongs to this machine. An unresolvable name
// counts as its own, so that a DNS outage is not mistaken for a move.
func isOwnHost(ctx context.Context, host string) bool {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	ips, err := hosts.Lookup(ctx, host)
	local, localErr := net.InterfaceAddrs()
	return err != nil || localErr != nil || slices.ContainsFunc(ips, func(ip net.IP) bool {
		return ip.IsLoopback() || slices.ContainsFunc(local, func(a net.Addr) bool {
			n, ok := a.(*net.IPNet)
			return ok && n.IP.Equal(ip)
		})
	})
}

// atRecordedAddress reports whether this master runs at its recorded address, or has none yet.
func (n *Node) atRecordedAddress() bool {
	recorded := n.Addresses()[n.Dir.Identity.Node].GetAddr()
	return Hostless(recorded) || n.listensAt(recorded)
}

// ownAddress returns an address with this machine's host: the recorded one if it is still valid,
// otherwise the source address of calls to other masters. It returns "" if neither is known.
func (n *Node) ownAddress(known *dfsv1.MasterRecord) string {
	if n.inDeployment(known) && n.listensAt(known.GetAddr()) {
		return known.GetAddr()
	}
	if source := n.ownAddrs.source.Load(); source != nil {
		return *source
	}
	return ""
}

// inDeployment reports whether a record's addresses belong to this master's deployment.
func (n *Node) inDeployment(r *dfsv1.MasterRecord) bool {
	return dfs.Deployment(r.GetDeployment()) == n.Deployment
}

// forgetOldAddresses makes the first leader after a relocation, or a single master at a new
// address, forget where the chunkservers were. It may be a clone, whose clients must not be sent to
// the chunkservers of the original. Each gets port 0 until it registers. This comes before the
// master's own record changes, so that it is repeated after a crash.
func (n *Node) forgetOldAddresses(ctx context.Context) error {
	all, err := n.Masters()
	if err != nil || len(all) == 0 {
		return err
	}
	for _, r := range all {
		if n.inDeployment(r) && (len(all) > 1 || n.atRecordedAddress()) {
			return nil
		}
	}
	v, err := n.FSM.View()
	if err != nil {
		return err
	}
	var commands []*dfsv1.ServerCommand
	err = v.Servers(func(id dfs.ServerID, s *dfsv1.ServerRecord) bool {
		if host, port, err := net.SplitHostPort(s.GetAddr()); err == nil && port != "0" {
			commands = append(commands, &dfsv1.ServerCommand{Server: uint64(id), Addr: net.JoinHostPort(host, "0"), Rack: s.GetRack(), Class: s.GetClass()})
		}
		return true
	})
	v.Close()
	for _, c := range commands {
		if err == nil {
			err = n.ProposeFirst(ctx, &dfsv1.Command{Op: &dfsv1.Command_Server{Server: c}})
		}
	}
	return err
}

// refusedFile records that the other masters have refused this directory at a new address. Its
// first line is the deployment, and the rest is the refusal. Without it a service manager would
// restart a clone until the original happens to be down, and the clone would then take its place.
const refusedFile = "refused"

// stopRefused stops a master that the others have refused.
func (n *Node) stopRefused(refusal error) {
	why := dfserr.Words(refusal)
	if !n.atRecordedAddress() {
		if err := datadir.WriteFile(n.Dir.Path(), refusedFile, fmt.Appendf(nil, "%s\n%s\n", n.Deployment, why)); err != nil {
			n.Log.Warn("cannot record that this master was rejected", "error", err)
		}
	}
	n.Fail(refusal)
}

// CheckRefused returns an error if this master was refused at a new address, and has neither gone
// back nor been relocated since.
func (n *Node) CheckRefused() error {
	path := filepath.Join(n.Dir.Path(), refusedFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil // normally the file does not exist
	}
	deployment, why, _ := strings.Cut(string(text), "\n")
	if dfs.Deployment(deployment) != n.Deployment || n.atRecordedAddress() {
		return os.Remove(path)
	}
	return dfserr.Errorf(dfserr.ErrServerConflict, "the other masters have rejected this master: %s. To try again, remove %s",
		strings.TrimSpace(why), path)
}
