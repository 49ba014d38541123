package fdpass

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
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
