package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"dfs/internal/hosts"
)

// AdvertisedAddr returns the host:port that peers should dial, or "" to use the listen address. If
// none is configured and the server listens on all interfaces, it uses this machine's address on
// the route to the first master that has a route.
func AdvertisedAddr(specified, listen string, masters ...string) (string, error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "", fmt.Errorf("invalid listen address %q: expected host:port", listen)
	}
	if specified != "" {
		if h, p, err := net.SplitHostPort(specified); err == nil {
			host, port = h, p
		} else {
			host = specified
		}
	}
	host, valid := hosts.Parse(host)
	switch {
	case valid && !net.ParseIP(host).IsUnspecified():
		if specified == "" {
			return "", nil
		}
	case specified != "":
		return "", fmt.Errorf("advertise is %q: expected an address at which other machines can reach this one", specified)
	default:
		for _, master := range masters { // a master's name may no longer resolve
			if host, err = localAddrFor(master); err == nil {
				break
			}
		}
		if err != nil {
			return "", err
		}
	}
	if port == "0" {
		return "", fmt.Errorf("invalid listen address %q: port 0 cannot be advertised; specify a port", listen)
	}
	if ip, _ := netip.ParseAddr(host); ip.IsLinkLocalUnicast() {
		return "", fmt.Errorf("%s is a link-local address; specify another address with --advertise", host)
	}
	return net.JoinHostPort(host, port), nil
}

// localAddrFor returns this machine's source address on the route to address. It sends no packet.
func localAddrFor(address string) (string, error) {
	conn, err := hosts.Try(context.Background(), new(net.Dialer).DialContext, "udp", address)
	if unknown, ok := errors.AsType[*net.DNSError](err); ok {
		return "", fmt.Errorf("cannot resolve host %s: %w", unknown.Name, unknown)
	}
	if err != nil {
		return "", fmt.Errorf("cannot determine this machine's address on the route to %s: %w; specify it with --advertise", address, opCause(err))
	}
	defer func() { _ = conn.Close() }() // nothing was sent
	host, _, err := net.SplitHostPort(conn.LocalAddr().String())
	return host, err
}
