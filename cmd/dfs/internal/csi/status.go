package csi

import (
	"context"
	"errors"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"dfs/client"
	"dfs/internal/dfserr"
)

// CSI prescribes the code for each failure, and Kubernetes acts on it. This file is the driver's
// own table of those codes, and of the errnos of the system calls for mounts.

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}

func notFound(format string, args ...any) error {
	return status.Errorf(codes.NotFound, format, args...)
}

func alreadyExists(format string, args ...any) error {
	return status.Errorf(codes.AlreadyExists, format, args...)
}

func outOfRange(format string, args ...any) error {
	return status.Errorf(codes.OutOfRange, format, args...)
}

func failedPrecondition(format string, args ...any) error {
	return status.Errorf(codes.FailedPrecondition, format, args...)
}

// aborted says that another operation on the same volume or snapshot is still running.
func aborted(format string, args ...any) error { return status.Errorf(codes.Aborted, format, args...) }

func unavailable(format string, args ...any) error {
	return status.Errorf(codes.Unavailable, format, args...)
}

// plain returns an error without its code, for people.
func plain(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(status.Convert(err).Message())
}

func isNotFound(err error) bool { return status.Code(err) == codes.NotFound }

// isRefusedLogin also covers EACCES, because no file's mode keeps root out.
func isRefusedLogin(err error) bool {
	return errors.Is(err, client.ErrNoAccess) || errors.Is(err, unix.EACCES)
}

// inDoubt reports whether a failed call to the cluster may have taken effect, or may succeed later.
func inDoubt(err error) bool {
	return dfserr.ClassOf(err) == dfserr.Backoff || errors.Is(err, client.ErrUnknownSession) || errors.Is(err, client.ErrNoReplica) ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// explain gives an error of the SDK its code, and says what to do. Kubernetes repeats a call that
// is Unavailable until it has a definite answer, even if the claim has been deleted meanwhile.
func (s *store) explain(err error) error {
	if _, decided := err.(interface{ GRPCStatus() *status.Status }); decided || err == nil {
		return err
	}
	switch {
	case inDoubt(err):
		return unavailable("the cluster at %s has not completed the request: check that this pod can reach it, and run 'dfs admin health' (%v)",
			strings.Join(s.c.Masters(), ","), err)
	case errors.Is(err, client.ErrOutside):
		return status.Error(codes.PermissionDenied, err.Error())
	case isRefusedLogin(err):
		return status.Errorf(codes.Unauthenticated, "the cluster refuses the controller's login: %s (%v)", s.newTokenAdvice(), err)
	case errors.Is(err, client.ErrPermission):
		return failedPrecondition("%v: if the volume has immutable or append-only files, clear their flags with 'chattr -R -ia' on a mount", err)
	case errors.Is(err, client.ErrQuota):
		return status.Errorf(codes.ResourceExhausted, "%v: delete volumes, or raise the quota of %s with 'dfs quota set'", err, s.root)
	case errors.Is(err, client.ErrNoSpace), errors.Is(err, client.ErrTooBig):
		return status.Error(codes.ResourceExhausted, err.Error())
	case errors.Is(err, client.ErrNotEmpty), errors.Is(err, client.ErrReadOnly), errors.Is(err, client.ErrUnsupported):
		return failedPrecondition("%v", err)
	}
	return status.Error(codes.Internal, err.Error())
}

// isGone reports whether a path on a mount leads to nothing, or to a removed directory.
func isGone(err error) bool { return errors.Is(err, client.ErrNotExist) || errors.Is(err, unix.ESTALE) }

// isDetour reports whether openat2 has refused a path that is not made of plain directories.
func isDetour(err error) bool {
	return errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.EXDEV)
}

// isReserved reports whether another mount has a reservation.
func isReserved(err error) bool { return errors.Is(err, unix.EAGAIN) }

// wasTakenOver reports whether a reservation cannot be renewed.
func wasTakenOver(err error) bool { return errors.Is(err, unix.ECANCELED) }

// lacksAttribute reports whether a file is gone, or has no such extended attribute.
func lacksAttribute(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EOPNOTSUPP)
}

// isUnknownFlag reports whether the kernel may be too old for a flag of a system call.
func isUnknownFlag(err error) bool { return errors.Is(err, unix.EINVAL) }

// explainOnNode gives an error of a system call its code.
func explainOnNode(err error) error {
	if _, decided := err.(interface{ GRPCStatus() *status.Status }); decided || err == nil {
		return err
	}
	switch {
	case errors.Is(err, unix.ENOSYS):
		return failedPrecondition("%v: the driver needs Linux 5.12 or later on the node", err)
	case errors.Is(err, unix.EPERM):
		return failedPrecondition("%v: the plug-in must run as root in a privileged container", err)
	case errors.Is(err, unix.EACCES):
		return status.Errorf(codes.PermissionDenied,
			"%v: the cluster may have expelled this node, or its login may have expired; see the log of the node's mount pod, and 'dfs admin members'", err)
	case errors.Is(err, unix.ENOTCONN), errors.Is(err, unix.ECONNABORTED):
		return unavailable("%v: the node's mount has ended; see the log of its mount pod, and restart that", err)
	case errors.Is(err, unix.EIO):
		return unavailable("%v: see the log of the node's mount pod, and run 'dfs admin health'", err)
	}
	return status.Error(codes.Internal, err.Error())
}
