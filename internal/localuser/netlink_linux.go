package localuser

import (
	"encoding/binary"
	"errors"
	"math"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// The structures of sock_diag(7). Ports and addresses are in network byte order.
type (
	diagID struct {
		LocalPort, RemotePort [2]byte
		Local, Remote         [16]byte
		Interface             uint32
		Cookie                uint64
	}
	diagRequest struct {
		Header                 unix.NlMsghdr
		Family, Protocol, _, _ uint8
		States                 uint32
		ID                     diagID
	}
	diagReply struct {
		Header              unix.NlMsghdr
		_, State, _, _      uint8
		ID                  diagID
		_, _, _, UID, Inode uint32
	}
)

// loopbackIndex is the loopback interface in every network namespace. A lookup with it also finds
// sockets that are bound to no interface.
const loopbackIndex = 1

// findByNetlink is find with one lookup in the kernel's hash table. The kernel reports a missing
// socket like a missing module, so only the listener that it returns instead proves errNoSocket.
func findByNetlink(local, remote netip.AddrPort) (socket, error) {
	id := diagID{Interface: loopbackIndex, Cookie: math.MaxUint64}
	binary.BigEndian.PutUint16(id.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(id.RemotePort[:], remote.Port())
	copy(id.Local[:], local.Addr().AsSlice())
	copy(id.Remote[:], remote.Addr().AsSlice())
	request := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: math.MaxUint32, ID: id}
	if local.Addr().Is4() {
		request.Family = unix.AF_INET
	}
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	reply, err := askKernel(request)
	switch {
	case err != nil:
		return socket{}, err
	case reply.Header.Type != unix.SOCK_DIAG_BY_FAMILY:
		return socket{}, errors.New("sock_diag has returned an error")
	case reply.ID.RemotePort != id.RemotePort:
		return socket{}, errNoSocket
	}
	return newSocket(reply.State, reply.UID, uint64(reply.Inode)), nil
}

func askKernel(request diagRequest) (reply diagReply, err error) {
	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return reply, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return reply, err
	}
	defer unix.Close(fd) //nolint:errcheck // it buffers no writes
	if err := unix.Sendto(fd, message, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return reply, err
	}
	answer := make([]byte, binary.Size(reply))
	n, _, err := unix.Recvfrom(fd, answer, unix.MSG_DONTWAIT) // the kernel answers during the send
	if err == nil {
		_, err = binary.Decode(answer[:n], binary.NativeEndian, &reply)
	}
	return reply, err
}

// isConnected reports whether the connection still holds its addresses in the kernel.
func isConnected(conn net.Conn) (connected bool) {
	if c, ok := conn.(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { // It fails only for a closed connection.
				_, err := unix.Getpeername(int(fd))
				connected = err == nil
			})
		}
	}
	return connected
}
