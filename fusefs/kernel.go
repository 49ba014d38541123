package fusefs

import (
	"errors"
	"syscall"
)

// What the kernel itself says, and is told, by number: errors of /dev/fuse and of mount points.
// Every other error of this package comes out of the table of internal/dfserr.

// The answers that are the mount's own.
const (
	// interrupted ends a request that its caller no longer waits for.
	interrupted = syscall.EINTR
	// askAgain answers an interrupt of a request that is not known: the kernel sends it again,
	// unless the request is over.
	askAgain = syscall.EAGAIN
	// notImplemented makes the kernel do by itself what a request asks, now and ever after (access,
	// poll, copy_file_range …).
	notImplemented = syscall.ENOSYS
	// noIoctl answers one that the file does not know.
	noIoctl = syscall.ENOTTY
	// dead answers for a mount that has lost its process.
	dead = syscall.ENOTCONN
)

// noRequest reports whether reading a request failed because there is none yet.
func noRequest(err error) bool { return errors.Is(err, syscall.EAGAIN) }

// readAgain reports whether reading a request failed in passing: it was interrupted, or the request
// went away.
func readAgain(err error) bool {
	return errors.Is(err, syscall.EINTR) || errors.Is(err, syscall.ENOENT)
}

// requestGone reports whether a reply was refused because the request had been interrupted.
func requestGone(err error) bool { return errors.Is(err, syscall.ENOENT) }

// notCached reports whether a notification was about something that the kernel has not got.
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

// notMounted is umount(2)'s word for a directory on which nothing is mounted.
const notMounted = syscall.EINVAL

// IsNotMounted reports whether unmounting failed because nothing is mounted there.
func IsNotMounted(err error) bool { return errors.Is(err, notMounted) }

// notAllowed reports whether the kernel left mounting and unmounting to root.
func notAllowed(err error) bool { return errors.Is(err, syscall.EPERM) }

// unknownAttribute reports whether a file system knows no extended attribute of the name asked for.
func unknownAttribute(err error) bool {
	return errors.Is(err, syscall.ENODATA) || errors.Is(err, syscall.EOPNOTSUPP)
}
