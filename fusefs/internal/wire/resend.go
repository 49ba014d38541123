package wire

import (
	"encoding/binary"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"
)

// Resent is the bit that the kernel sets in the id of a request that it sends again.
const Resent fuse.RequestID = 1 << 63

// Resend makes the kernel queue all requests again that have been read and not answered. It needs
// InitHasResend, and never blocks.
func Resend(fd int) error {
	const notifyResend = 7
	out := make([]byte, OutHeaderSize)
	binary.NativeEndian.PutUint32(out, OutHeaderSize)
	binary.NativeEndian.PutUint32(out[4:], notifyResend)
	_, err := unix.Write(fd, out)
	return err
}
