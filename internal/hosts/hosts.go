// Package hosts compares and resolves the hosts in network addresses.
//
// In a static binary, Go resolves names only from /etc/hosts and DNS. Every dial, listen and lookup
// of a name that a user has supplied therefore goes through Try or Lookup, which also ask the
// system's resolver. Only a name that Go has failed to resolve starts a goroutine or a process.
package hosts

import (
	"net"
	"net/netip"
	"strings"
)

// Parse returns a host without brackets, and an IP address in its canonical spelling, because
// addresses are compared as text. ok is false if text is empty or a malformed IPv6 address.
func Parse(text string) (host string, ok bool) {
	host = strings.Trim(text, "[]")
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().String(), true
	}
	return host, host != "" && !strings.ContainsAny(host, ":/[]")
}

// Match reports whether text is some spelling of addr, with or without its port.
func Match(addr, text string) bool {
	host, port, _ := net.SplitHostPort(addr)
	if h, p, err := net.SplitHostPort(text); err == nil && p == port {
		text = h
	}
	host, _ = Parse(host)
	text, ok := Parse(text)
	return ok && strings.EqualFold(host, text)
}
