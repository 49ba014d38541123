package wire

import (
	"encoding/binary"
	"unsafe"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/internal/race"
)

// maxViews is how many views fit into one writev beside the header (IOV_MAX).
const maxViews = 1023

// Send writes the reply to request id to /dev/fuse.
//
// A reply that cannot block is written without telling Go's scheduler, which would otherwise hand
// the processor to another thread after 20 µs. The race detector needs the ordinary call, from
// which it learns that the requester continues after the reply.
func (r *Reply) Send(fd int, id fuse.RequestID) error {
	message, views := r.Finish(id), r.Views
	if len(views) > maxViews {
		at := OutHeaderSize
		for _, v := range views {
			at += copy(message[at:], v)
		}
		views = nil
	}
	if views != nil {
		message = message[:OutHeaderSize]
	}
	if r.MayBlock || race.Enabled {
		_, err := unix.Writev(fd, append([][]byte{message}, views...))
		return err
	}
	var room [1 + 80]unix.Iovec // a whole READ has a view for each 16 KiB
	vector := append(room[:0], iovec(message))
	for _, v := range views {
		vector = append(vector, iovec(v))
	}
	if _, _, errno := unix.RawSyscall(unix.SYS_WRITEV, uintptr(fd), uintptr(unsafe.Pointer(&vector[0])), uintptr(len(vector))); errno != 0 {
		return errno
	}
	return nil
}

func iovec(p []byte) unix.Iovec {
	v := unix.Iovec{Base: unsafe.SliceData(p)}
	v.SetLen(len(p))
	return v
}

// SendUnreadable writes a notification with one more byte, which the kernel cannot read. That
// failure is no error.
func SendUnreadable(fd int, message []byte) error {
	binary.NativeEndian.PutUint32(message, uint32(len(message)+1))
	vector := []unix.Iovec{iovec(message), {Len: 1}}
	if _, _, errno := unix.Syscall(unix.SYS_WRITEV, uintptr(fd), uintptr(unsafe.Pointer(&vector[0])), uintptr(len(vector))); errno != 0 && errno != unreadable {
		return errno
	}
	return nil
}
