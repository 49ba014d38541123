package rpc

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"dfs/internal/suite"

	"golang.org/x/sys/unix"
)

// socketPair returns a socket and the plain TCP connection at its other end.
func socketPair(t *testing.T) (net.Conn, *net.TCPConn) {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer lis.Close()
	near, err := net.Dial("tcp", lis.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close() })
	far, err := lis.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	return newSocket(near), far.(*net.TCPConn)
}

// TestSocketCarriesBytes echoes more than the kernel buffers, so that both directions must wait.
func TestSocketCarriesBytes(t *testing.T) {
	near, far := socketPair(t)
	want := make([]byte, 16<<20)
	rand.NewChaCha8([32]byte{}).Read(want)
	go func() {
		io.CopyN(far, far, int64(len(want)))
		far.Close()
	}()
	written := make(chan int)
	go func() {
		n, _ := near.Write(want)
		written <- n
	}()
	got, err := io.ReadAll(near)
	if n := <-written; err != nil || n != len(want) || !bytes.Equal(got, want) {
		t.Errorf("wrote %d of %d bytes and read %d, equal: %v, error: %v", n, len(want), len(got), bytes.Equal(got, want), err)
	}
}

func TestSocketErrors(t *testing.T) {
	for name, c := range map[string]struct {
		cause       func(near net.Conn, far *net.TCPConn)
		read, write error
	}{
		"deadline": {func(near net.Conn, _ *net.TCPConn) { near.SetDeadline(time.Now()) }, os.ErrDeadlineExceeded, os.ErrDeadlineExceeded},
		"closed":   {func(near net.Conn, _ *net.TCPConn) { near.Close() }, net.ErrClosed, net.ErrClosed},
		"reset":    {func(_ net.Conn, far *net.TCPConn) { far.SetLinger(0); far.Close() }, syscall.ECONNRESET, syscall.EPIPE},
	} {
		t.Run(name, func(t *testing.T) {
			near, far := socketPair(t)
			go c.cause(near, far)
			if n, err := near.Read(make([]byte, 1)); n != 0 || !errors.Is(err, c.read) {
				t.Errorf("Read = %d, %v; want %v", n, err, c.read)
			}
			if n, err := near.Write(make([]byte, 64<<20)); n == 64<<20 || !errors.Is(err, c.write) {
				t.Errorf("Write = %d, %v; want %v", n, err, c.write)
			}
		})
	}
}

// TestAcceptedSocketHasUserTimeout checks that the kernel passes the listener's timeout on.
func TestAcceptedSocketHasUserTimeout(t *testing.T) {
	suite.Need(t, suite.Native)
	lis, err := TCP().Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer lis.Close()
	dialed, err := TCP().Dial(t.Context(), lis.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer dialed.Close()
	accepted, err := lis.(socketListener).Listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if got := userTimeout(t, accepted); got != DataPingTimeout {
		t.Errorf("TCP_USER_TIMEOUT = %v; want %v", got, DataPingTimeout)
	}
}

// The timeout also ends a write to a peer that is alive but reads nothing.
func TestDialledSocketHasUserTimeout(t *testing.T) {
	suite.Need(t, suite.Native)
	lis, err := TCP().Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer lis.Close()
	for network, want := range map[Network]time.Duration{TCP(): unackedTimeout, ForBulk(TCP()): DataPingTimeout} {
		conn, err := network.Dial(t.Context(), lis.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if got := userTimeout(t, conn); got != want {
			t.Errorf("%+v: TCP_USER_TIMEOUT = %v; want %v", network, got, want)
		}
	}
}

func userTimeout(t *testing.T, conn net.Conn) time.Duration {
	t.Helper()
	if s, wrapped := conn.(*socket); wrapped {
		conn = s.Conn
	}
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var ms int
	raw.Control(func(fd uintptr) { ms, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT) })
	if err != nil {
		t.Fatal(err)
	}
	return time.Duration(ms) * time.Millisecond
}
