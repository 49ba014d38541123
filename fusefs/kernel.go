package fusefs

import (
	"errors"
	"syscall"
)

// This file holds the errno values that the mount exchanges directly with the kernel, for /dev/fuse
// and for mount points. All other errors of this package come from the table in internal/dfserr.

// Errors that the mount itself replies with.
const (
	// interrupted ends a request that its caller no longer waits for.
	interrupted = syscall.EINTR
	// askAgain answers an interrupt for an unknown request. The kernel resends the interrupt unless
	// the request has finished.
	askAgain = syscall.EAGAIN
	// notImplemented makes the kernel handle this kind of request itself from now on (access, poll,
	// copy_file_range and others).
	notImplemented = syscall.ENOSYS
	// noIoctl answers an unsupported ioctl.
	noIoctl = syscall.ENOTTY
	// dead is the error of a mount whose process has exited.
	dead = syscall.ENOTCONN
)

// noRequest reports whether reading a request failed because none is queued.
func noRequest(err error) bool { return errors.Is(err, syscall.EAGAIN) }

// readAgain reports whether reading a request failed transiently: the read was interrupted, or the
// request was withdrawn.
func readAgain(err error) bool {
	return errors.Is(err, syscall.EINTR) || errors.Is(err, syscall.ENOENT)
}

// requestGone reports whether the kernel refused a reply because the request had been interrupted.
func requestGone(err error) bool { return errors.Is(err, syscall.ENOENT) }

// notCached reports whether a notification named something that the kernel has not cached.
func notCached(err error) bool { return errors.Is(err, syscall.ENOENT) }

// unknownNotification reports whether the kernel is too old for a notification.
func unknownNotification(err error) bool { return errors.Is(err, syscall.EINVAL) }

// peerGone reports whether writing to a socket failed because the other end is closed.
func peerGone(err error) bool {
	return errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)
}

// IsDead reports whether a mount point's file system has lost its process.
func IsDead(err error) bool { return errors.Is(err, dead) }

// IsBusy reports whether unmounting failed because programs use the mount.
func IsBusy(err error) bool { return errors.Is(err, syscall.EBUSY) }

// notMounted is the error of umount(2) for a directory on which nothing is mounted.
const notMounted = syscall.EINVAL

// IsNotMounted reports whether unmounting failed because nothing is mounted there.
func IsNotMounted(err error) bool { return errors.Is(err, notMounted) }

// notAllowed reports whether mounting or unmounting failed because it needs root.
func notAllowed(err error) bool { return errors.Is(err, syscall.EPERM) }

// unknownAttribute reports whether a file system lacks or does not support an extended attribute.
func unknownAttribute(err error) bool {
	return errors.Is(err, syscall.ENODATA) || errors.Is(err, syscall.EOPNOTSUPP)
}
