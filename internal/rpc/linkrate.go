package rpc

import (
	"context"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/internal/hosts"
)

// LinkRater finds the speed of the link behind one of this machine's addresses. It is not safe for
// concurrent use.
type LinkRater struct {
	Network Network
	Addr    string // the server's advertised host:port

	ips     []net.IP         // of Addr
	carried map[string]int64 // the result of LinkBytes at the previous call
	at      time.Time        // of that call
	refuted map[link]bool    // the speeds that their interfaces have exceeded
}

// link is an interface and the speed that it reports, in bytes per second.
type link struct {
	name string
	rate int64
}

// Rate returns the interface's name, and its speed in bytes per second, or 0 if that is unknown.
func (r *LinkRater) Rate(ctx context.Context) (name string, rate int64) {
	if rated, ok := r.Network.(interface{ LinkRate() int64 }); ok { // a simulated network
		return "", rated.LinkRate()
	}
	if _, real := r.Network.(tcpNetwork); !real {
		return "", 0
	}
	if r.ips == nil {
		host, _, _ := net.SplitHostPort(r.Addr)
		r.ips, _ = hosts.Lookup(ctx, host) // The next call tries again.
	}
	l := linkOf(os.DirFS("/sys/class/net"), interfaceWith(r.ips))
	return l.name, r.credible(l, LinkBytes(r.Network), time.Now())
}

// credible returns a link's speed, or 0 once its counters have grown faster. Virtual interfaces
// report speeds that limit nothing.
func (r *LinkRater) credible(l link, carried map[string]int64, now time.Time) int64 {
	const margin = 1.5 // Some drivers update their counters only every few seconds.
	for _, counter := range []string{l.name + " in", l.name + " out"} {
		if before, ok := r.carried[counter]; ok && float64(carried[counter]-before) > margin*float64(l.rate)*now.Sub(r.at).Seconds() {
			r.refuted = map[link]bool{l: true}
		}
	}
	if r.carried, r.at = carried, now; r.refuted[l] {
		return 0
	}
	return l.rate
}

// interfaceWith returns the name of the interface that has one of a host's addresses. It returns ""
// if there is none, as behind NAT, or if /etc/hosts gives the host a loopback address.
func interfaceWith(ips []net.IP) string {
	all, _ := net.Interfaces() // After an error, the speed is unknown.
	for _, i := range all {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && !n.IP.IsLoopback() && slices.ContainsFunc(ips, n.IP.Equal) {
				return i.Name
			}
		}
	}
	return ""
}

// linkOf returns an interface with its negotiated speed.
func linkOf(interfaces fs.FS, name string) link {
	if _, err := fs.Stat(interfaces, name+"/tun_flags"); err == nil { // a tunnel's speed is made up
		return link{name: name}
	}
	text, _ := fs.ReadFile(interfaces, name+"/speed") // many virtual interfaces give an error or -1
	megabits, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 32)
	return link{name, max(0, megabits) * 1e6 / 8}
}
