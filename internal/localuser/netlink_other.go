//go:build !linux

package localuser

import (
	"errors"
	"net"
	"net/netip"
)

// Servers run only on Linux. These stand-ins let the SDK compile elsewhere.

func findByNetlink(_, _ netip.AddrPort) (socket, error) { return socket{}, errors.ErrUnsupported }

func isConnected(net.Conn) bool { return false }
