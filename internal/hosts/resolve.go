package hosts

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/nss"
)

// cacheTTL is how long an answer of getent is used, so that redials do not start a process each.
const cacheTTL = 10 * time.Second

// resolver caches the answers of the system's resolver. It has an entry for each name that Go has
// failed to resolve, which are at most the names of the cluster's servers.
type resolver struct {
	run func(program string, args ...string) string

	mu      sync.Mutex
	answers map[string]*answer // guarded by mu: by host
}

// answer is one run of getent. It has no channel, which tests in virtual time could not share.
type answer struct {
	askedAt time.Time
	ips     func() []string // waits for the run
	found   bool            // guarded by resolver.mu: the last finished run knew the host
}

var system = sync.OnceValue(func() *resolver {
	return &resolver{answers: map[string]*answer{}, run: func(program string, args ...string) string {
		out, _ := nss.Run(program, args...) // The caller gets the error of Go's resolver.
		return out
	}}
})

// Try calls open, which dials or listens, with addr. If Go cannot resolve the host, Try calls open
// with each address that 'getent ahosts' prints, until one works.
func Try[T any](ctx context.Context, open func(ctx context.Context, network, addr string) (T, error), network, addr string) (result T, err error) {
	err = system().try(ctx, addr, func(ctx context.Context, addr string) error {
		result, err = open(ctx, network, addr)
		return err
	})
	return result, err
}

// Lookup returns the IP addresses of a host, from the same sources as Try.
func Lookup(ctx context.Context, host string) (ips []net.IP, err error) {
	others, err := system().fallback(ctx, host, func() error {
		ips, err = net.DefaultResolver.LookupIP(ctx, "ip", host)
		return err
	})
	for _, ip := range others {
		ips = append(ips, netip.MustParseAddr(ip).AsSlice())
	}
	return ips, err
}

func (r *resolver) try(ctx context.Context, addr string, open func(ctx context.Context, addr string) error) error {
	host, port, _ := net.SplitHostPort(addr) // open reports a malformed address
	ips, first := r.fallback(ctx, host, func() error { return open(ctx, addr) })
	for i, ip := range ips {
		share, cancel := ctx, func() {}
		if deadline, ok := ctx.Deadline(); ok { // a silent address must leave time for the others
			share, cancel = context.WithTimeout(ctx, time.Until(deadline)/time.Duration(len(ips)-i))
		}
		err := open(share, net.JoinHostPort(ip, port))
		cancel()
		if err == nil {
			return nil
		}
		first = cmp.Or(first, err)
	}
	return first
}

// fallback returns either the result of withGo, or the addresses to use because Go cannot resolve
// host. It skips withGo for a host that needed getent before, because a DNS server that does not
// answer would use up the time of every dial.
func (r *resolver) fallback(ctx context.Context, host string, withGo func() error) ([]string, error) {
	r.mu.Lock()
	needed := r.answers[host] != nil && r.answers[host].found
	r.mu.Unlock()
	if needed {
		if ips := r.ask(ctx, host); ips != nil {
			return ips, nil
		}
	}
	err := withGo()
	var unresolved *net.DNSError
	if errors.As(err, &unresolved) && !errors.Is(ctx.Err(), context.Canceled) {
		if ips := r.ask(ctx, host); ips != nil {
			return ips, nil
		}
	}
	return nil, err
}

// ask returns a recent answer of getent. If ctx ends first, the run continues for the next caller.
func (r *resolver) ask(ctx context.Context, host string) []string {
	r.mu.Lock()
	a := r.answers[host]
	if a == nil || time.Since(a.askedAt).Abs() > cacheTTL {
		a = &answer{askedAt: time.Now(), found: a != nil && a.found}
		a.ips = sync.OnceValue(func() []string {
			ips := parseAhosts(r.run("getent", "ahosts", "--", host))
			r.mu.Lock()
			defer r.mu.Unlock()
			a.found = ips != nil
			return ips
		})
		r.answers[host] = a
	}
	r.mu.Unlock()
	done := make(chan []string, 1)
	go func() { done <- a.ips() }()
	select {
	case ips := <-done:
		return ips
	case <-ctx.Done():
		return nil
	}
}

// parseAhosts returns the addresses in the output of 'getent ahosts', which repeats each of them
// for every type of socket.
func parseAhosts(output string) (ips []string) {
	for line := range strings.Lines(output) {
		ip, _, _ := strings.Cut(line, " ")
		if _, err := netip.ParseAddr(ip); err == nil && !slices.Contains(ips, ip) {
			ips = append(ips, ip)
		}
	}
	return ips
}
