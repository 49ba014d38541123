// Package localuser asks the kernel which user of this machine is at the other end of a TCP
// connection. A cluster without TLS has no other authentication (docs/design/security.md). The
// package has no state, is implementation and may change.
package localuser

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// IsTrusted reports whether a user is root or the user of this process. Both can read the process's
// files anyway.
func IsTrusted(uid uint32) bool { return uid == 0 || int64(uid) == int64(os.Geteuid()) }

// socket is what the kernel says about a TCP socket.
type socket struct {
	uid uint32
	// open is set if a process holds the socket. It is not before an accept and after a close, and
	// uid may then be 0 for any user.
	open bool
	// connected is set once the handshake is complete.
	connected bool
}

// errNoSocket means that this network namespace has no socket with the given addresses.
var errNoSocket = errors.New("its socket is closed, or is not on this machine")

// Client returns the user who has dialed an accepted connection. A connection in memory comes from
// this process. After an error the peer could be anybody.
func Client(conn net.Conn) (uid uint32, err error) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return owner(conn, func(own, peer netip.AddrPort) (socket, error) {
		s, err := find(peer, own)
		// isConnected must follow the lookup. A peer can send a request and reset its connection,
		// and another user's socket can then get the same addresses.
		if err == nil && !(s.connected && isConnected(conn)) {
			err = errNoSocket
		}
		return s, err
	})
}

// Server is Client for a dialed connection, which the server need not have accepted yet.
func Server(conn net.Conn) (uid uint32, err error) {
	return owner(conn, func(own, peer netip.AddrPort) (socket, error) {
		// The listener comes first. A connection ends with its listener until it is accepted, so
		// one that still waits afterwards proves that no other user has taken the port meanwhile.
		listener, listenerErr := find(peer, anyPeer(peer))
		if s, err := find(peer, own); err == nil && s.open {
			return s, nil
		} else if err != nil && !errors.Is(err, errNoSocket) {
			return s, err
		}
		return listener, listenerErr
	})
}

// anyPeer returns the remote address of a socket that listens on local.
func anyPeer(local netip.AddrPort) netip.AddrPort {
	if local.Addr().Is4() {
		return netip.AddrPortFrom(netip.IPv4Unspecified(), 0)
	}
	return netip.AddrPortFrom(netip.IPv6Unspecified(), 0)
}

// owner returns the user of the socket that lookUp finds for a connection.
func owner(conn net.Conn, lookUp func(own, peer netip.AddrPort) (socket, error)) (uint32, error) {
	if conn.LocalAddr().Network() != "tcp" {
		return uint32(os.Geteuid()), nil
	}
	s, err := lookUp(addrOf(conn.LocalAddr()), addrOf(conn.RemoteAddr()))
	switch {
	case err != nil:
	case !s.open:
		err = errNoSocket
	case mayBeUnmapped(s.uid):
		err = errors.New("its user has no id in the server's user namespace")
	}
	if err != nil {
		return 0, fmt.Errorf("the kernel cannot name the user at %s: %w", conn.RemoteAddr(), err)
	}
	return s.uid, nil
}

func addrOf(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	return plainAddr(tcp.AddrPort())
}

// plainAddr returns an address in the form that is the same for sockets of both families.
func plainAddr(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}

// find returns the socket with the given addresses. The table in /proc is much slower, but
// emulators and some kernels have nothing else.
func find(local, remote netip.AddrPort) (socket, error) {
	s, err := findByNetlink(local, remote)
	if err == nil || errors.Is(err, errNoSocket) {
		return s, err
	}
	return findInProc(local, remote)
}

// mayBeUnmapped reports whether the kernel also shows uid for the users whom this process's user
// namespace does not map.
func mayBeUnmapped(uid uint32) bool {
	if uid == 0 {
		return false
	}
	overflow := "65534"
	if text, err := os.ReadFile("/proc/sys/kernel/overflowuid"); err == nil {
		overflow = strings.TrimSpace(string(text))
	}
	if strconv.FormatUint(uint64(uid), 10) != overflow {
		return false
	}
	ids, err := os.ReadFile("/proc/self/uid_map")
	return !errors.Is(err, os.ErrNotExist) && !slices.Equal(strings.Fields(string(ids)), []string{"0", "0", "4294967295"})
}

// TrustedOnly returns a listener that closes the connections of all but trusted users.
func TrustedOnly(l net.Listener) net.Listener { return trustedListener{l} }

type trustedListener struct{ net.Listener }

func (l trustedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if uid, err := Client(conn); err == nil && IsTrusted(uid) {
			return conn, nil
		}
		_ = conn.Close() // nothing was written
	}
}
