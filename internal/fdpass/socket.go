package fdpass

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/dfserr"
)

// Packets is the type of a SocketPair that keeps packet boundaries and supports deadlines.
const Packets = unix.SOCK_SEQPACKET | unix.SOCK_NONBLOCK

// SocketPair returns two connected Unix sockets of a type as for socketpair(2). A child process
// inherits neither unless it is passed explicitly. The caller closes both.
func SocketPair(socketType int) (ours, theirs *os.File, err error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, socketType|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("creating a socket: %w", err)
	}
	return os.NewFile(uintptr(ends[0]), "socket"), os.NewFile(uintptr(ends[1]), "socket"), nil
}

// Descriptors returns the descriptors in the control data of a received message. The caller closes
// them.
func Descriptors(control []byte) (fds []int) {
	messages, _ := unix.ParseSocketControlMessage(control) // The kernel has written them.
	for i := range messages {
		rights, _ := unix.ParseUnixRights(&messages[i]) // Other kinds of messages have none.
		fds = append(fds, rights...)
	}
	return fds
}

// Peer returns the effective user and group of the process that has made the other end.
func Peer(conn *net.UnixConn) (uid, gid uint32, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, 0, err
	}
	var cred *unix.Ucred
	controlErr := raw.Control(func(fd uintptr) { cred, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err := errors.Join(controlErr, err); err != nil {
		return 0, 0, err
	}
	return cred.Uid, cred.Gid, nil
}

// RemoveStale removes a socket's file if no process listens on it. network is as for net.Dial.
func RemoveStale(network, path string) {
	conn, err := net.DialTimeout(network, path, time.Second)
	if err == nil {
		_ = conn.Close() // nothing was sent
	} else if dfserr.IsRefused(err) {
		_ = os.Remove(path) // a file that stays does no harm
	}
}
