package daemon

import (
	"errors"
	"fmt"
	"net"
	"strings"
)

// AdvertisedAddr returns the host:port that peers should dial, or "" to use the listen address. If
// none is configured and the server listens on all interfaces, it uses this machine's address on
// the route to the first master that has a route.
func AdvertisedAddr(specified, listen string, masters ...string) (string, error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "", fmt.Errorf("listen address %q: want host:port", listen)
	}
	if specified != "" {
		if h, p, err := net.SplitHostPort(specified); err == nil {
			host, port = h, p
		} else {
			host = strings.Trim(specified, "[]")
		}
	}
	ip := net.ParseIP(host)
	switch {
	case host != "" && (ip == nil || !ip.IsUnspecified()):
		if specified == "" {
			return "", nil
		}
	case specified != "":
		return "", fmt.Errorf("advertise is %q: want the address by which others reach this machine", specified)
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
		return "", fmt.Errorf("listen address %q: a port that is advertised must be said", listen)
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsLinkLocalUnicast() {
		return "", fmt.Errorf("%s is known on one link only: name another address with --advertise", host)
	}
	return net.JoinHostPort(host, port), nil
}

// localAddrFor returns this machine's source address on the route to address. It sends no packet.
func localAddrFor(address string) (string, error) {
	conn, err := net.Dial("udp", address)
	var unknown *net.DNSError
	if errors.As(err, &unknown) {
		return "", fmt.Errorf("no machine is known as %s: %w", unknown.Name, unknown)
	}
	if err != nil {
		return "", fmt.Errorf("which address of this machine leads to %s is not known: %w; say it with --advertise", address, opCause(err))
	}
	defer func() { _ = conn.Close() }() // nothing was sent
	host, _, err := net.SplitHostPort(conn.LocalAddr().String())
	return host, err
}
