package dfs

import (
	"net"
	"strings"
)

// MachineOf returns the host of an address, in one spelling for each machine.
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
