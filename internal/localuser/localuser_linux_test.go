package localuser

import (
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"

	"dfs/internal/suite"
)

const otherUser = 64321

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// ownedBy returns a hook that gives a new socket to a user.
func ownedBy(uid int) func(_, _ string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) (err error) {
		_ = c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), uid, -1) })
		return err
	}
}

func listen(t *testing.T, address string, uid int) net.Listener {
	lc := net.ListenConfig{Control: ownedBy(uid)}
	lc.SetMultipathTCP(false)
	l := must(lc.Listen(t.Context(), "tcp", address))
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func dial(t *testing.T, l net.Listener, from net.Addr, uid int) *net.TCPConn {
	conn := must((&net.Dialer{Control: ownedBy(uid), LocalAddr: from}).DialContext(t.Context(), "tcp", l.Addr().String()))
	t.Cleanup(func() { _ = conn.Close() })
	return conn.(*net.TCPConn)
}

func accept(t *testing.T, l net.Listener) net.Conn {
	conn := must(l.Accept())
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestBothLookupsNameTheClient(t *testing.T) {
	user := os.Geteuid()
	if user == 0 {
		user = otherUser
	}
	for _, address := range []string{"127.0.0.1:0", "127.0.0.2:0", "[::1]:0"} {
		l := listen(t, address, os.Geteuid())
		client := dial(t, l, nil, user)
		conn := accept(t, l)
		for name, find := range map[string]func(_, _ netip.AddrPort) (socket, error){"netlink": findByNetlink, "proc": findInProc} {
			s, err := find(addrOf(conn.RemoteAddr()), addrOf(conn.LocalAddr()))
			if want := (socket{uint32(user), true, true}); s != want || err != nil {
				t.Errorf("%s, %s: %+v, %v", address, name, s, err)
			}
			at := addrOf(l.Addr())
			if s, err := find(at, anyPeer(at)); s != (socket{uid: uint32(os.Geteuid()), open: true}) || err != nil {
				t.Errorf("%s, %s, the listener: %+v, %v", address, name, s, err)
			}
		}
		_ = client.CloseWrite()
		if uid, err := Client(conn); uid != uint32(user) || err != nil {
			t.Errorf("%s, after a shutdown: %d, %v", address, uid, err)
		}
		_ = client.Close()
		if uid, err := Client(conn); err == nil {
			t.Errorf("%s: a closed socket belongs to user %d", address, uid)
		}
	}
}

// Java reaches IPv4 addresses through IPv6 sockets.
func TestMappedAddress(t *testing.T) {
	l := listen(t, "127.0.0.1:0", os.Geteuid())
	fd := must(syscall.Socket(syscall.AF_INET6, syscall.SOCK_STREAM, 0))
	defer syscall.Close(fd) //nolint:errcheck // nothing was written
	to := addrOf(l.Addr())
	if err := syscall.Connect(fd, &syscall.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())}); err != nil {
		t.Fatal(err)
	}
	conn := accept(t, l)
	if uid, err := Client(conn); uid != uint32(os.Geteuid()) || err != nil {
		t.Errorf("user %d, %v", uid, err)
	}
	if s, err := findInProc(addrOf(conn.RemoteAddr()), to); !s.open || err != nil {
		t.Errorf("proc: %+v, %v", s, err)
	}
}

func TestReusedAddressNamesNobody(t *testing.T) {
	l := listen(t, "127.0.0.1:0", os.Geteuid())
	first := dial(t, l, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 77)}, os.Geteuid())
	old := accept(t, l)
	_ = first.SetLinger(0)
	_ = first.Close()
	_, _ = io.ReadAll(old) // until the reset has arrived
	dial(t, l, first.LocalAddr(), os.Geteuid())
	if _, err := Client(accept(t, l)); err != nil {
		t.Errorf("the new connection: %v", err)
	}
	if uid, err := Client(old); err == nil {
		t.Errorf("the old connection passes for one of user %d", uid)
	}
}

func TestServerBeforeAndAfterAccept(t *testing.T) {
	suite.Need(t, suite.Root)
	l := listen(t, "127.0.0.1:0", otherUser)
	conn := dial(t, l, nil, 0)
	if uid, err := Server(conn); uid != otherUser || err != nil {
		t.Errorf("before: user %d, %v", uid, err)
	}
	if err := ownedBy(otherUser)("", "", must(accept(t, l).(*net.TCPConn).SyscallConn())); err != nil {
		t.Fatal(err)
	}
	_ = l.Close()
	if uid, err := Server(conn); uid != otherUser || err != nil {
		t.Errorf("after: user %d, %v", uid, err)
	}
}

func TestTrustedOnly(t *testing.T) {
	suite.Need(t, suite.Root)
	l := TrustedOnly(listen(t, "127.0.0.1:0", 0))
	dial(t, l, nil, otherUser)
	own := dial(t, l, nil, 0)
	if got := accept(t, l).RemoteAddr(); got.String() != own.LocalAddr().String() {
		t.Errorf("accepted %s, which is another user's", got)
	}
}
