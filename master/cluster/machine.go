package cluster

import (
	"net"
	"strings"
)

// MachineOf names the machine of a server: the host of its advertised address. The metadata
// has that for servers of every release, also while they are down (docs/design/failure-domains.md).
func MachineOf(addr string) string {
	host, _, err := net.SplitHostPort(strings.ToLower(addr))
	switch {
	case err != nil:
		return addr
	case host == "localhost" || host == "::1":
		return "127.0.0.1"
	}
	return host
}
