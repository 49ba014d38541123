package wire

import (
	"errors"
	"io"
	"syscall"
)

// This file holds the errno values that the mount exchanges directly with the kernel, for /dev/fuse
// and for mount points. All its other errors come from the table in internal/dfserr.

// Errors that the mount itself replies with.
const (
	// Interrupted ends a request that its caller no longer waits for.
	Interrupted = syscall.EINTR
	// AskAgain answers an interrupt for an unknown request. The kernel resends the interrupt unless
	// the request has finished.
	AskAgain = syscall.EAGAIN
	// NotImplemented makes the kernel handle this kind of request itself from now on (access, poll,
	// copy_file_range and others).
	NotImplemented = syscall.ENOSYS
	// NoIoctl answers an unsupported ioctl.
	NoIoctl = syscall.ENOTTY
	// Dead is the error of a mount whose process has exited.
	Dead = syscall.ENOTCONN
)

// unreadable is the error for a message in memory that is not mapped.
const unreadable = syscall.EFAULT

// NoRequest reports whether reading a request failed because none is queued.
func NoRequest(err error) bool { return errors.Is(err, syscall.EAGAIN) }

// ReadAgain reports whether reading a request failed transiently: the read was interrupted, or the
// request was withdrawn.
func ReadAgain(err error) bool {
	return errors.Is(err, syscall.EINTR) || errors.Is(err, syscall.ENOENT)
}

// Unmounted reports whether reading a request failed because the connection has ended. The kernel
// returns ECONNABORTED if that happens while it copies a request.
func Unmounted(err error) bool { return err == io.EOF || errors.Is(err, syscall.ECONNABORTED) }

// RequestGone reports whether the kernel refused a reply because the request had been interrupted.
func RequestGone(err error) bool { return errors.Is(err, syscall.ENOENT) }

// NotCached reports whether a notification named something that the kernel has not cached.
func NotCached(err error) bool { return errors.Is(err, syscall.ENOENT) }

// UnknownNotification reports whether the kernel is too old for a notification.
func UnknownNotification(err error) bool { return errors.Is(err, syscall.EINVAL) }

// PeerGone reports whether writing to a socket failed because the other end is closed.
func PeerGone(err error) bool {
	return errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)
}

// NotMounted is the error of umount(2) for a directory on which nothing is mounted.
const NotMounted = syscall.EINVAL

// NotAllowed reports whether mounting or unmounting failed because it needs root.
func NotAllowed(err error) bool { return errors.Is(err, syscall.EPERM) }

// UnknownAttribute reports whether a file system lacks or does not support an extended attribute.
func UnknownAttribute(err error) bool {
	return errors.Is(err, syscall.ENODATA) || errors.Is(err, syscall.EOPNOTSUPP)
}

// IsBusy reports whether unmounting failed because programs use the mount.
func IsBusy(err error) bool { return errors.Is(err, syscall.EBUSY) }
