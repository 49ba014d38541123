package dfserr

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The sentinels. Those with an equivalent in io/fs wrap it, so that errors.Is(err, fs.ErrNotExist)
// works for users of the SDK. "Behind" in ErrBehindLost means write-back, and ErrNamesHeld means
// that another session holds a delegation on the directory.
//
// Two kinds of texts must not change. At apply level 0 the reply cache stores error texts, so the
// text of a sentinel that such a command can return is part of the replicated state. Other releases
// strip a sentinel's text from the errors that they receive (see Words), for example that of
// ErrInvalid, ErrNoAccess, ErrNoSpace, ErrOutside and ErrUnavailable.
var (
	ErrNotExist       = sentinel("no such file or directory", fs.ErrNotExist)
	ErrExist          = sentinel("file exists", fs.ErrExist)
	ErrNotDir         = sentinel("not a directory", nil)
	ErrIsDir          = sentinel("is a directory", nil)
	ErrNotEmpty       = sentinel("directory is not empty", nil)
	ErrInvalid        = sentinel("invalid argument", fs.ErrInvalid)
	ErrNameTooLong    = sentinel("file name too long", nil)
	ErrPermission     = sentinel("permission denied", fs.ErrPermission)
	ErrOutside        = sentinel("outside the limit", ErrPermission) // the caller is confined to a subtree
	ErrNoAccess       = sentinel("no access to the cluster", fs.ErrPermission)
	ErrNoPermit       = sentinel("no valid permit", fs.ErrPermission)
	ErrNotPermitted   = sentinel("operation not permitted", fs.ErrPermission)
	ErrNoSpace        = sentinel("no space left", nil)
	ErrQuota          = sentinel("disk quota exceeded", ErrNoSpace)
	ErrNameQuota      = sentinel("name quota exceeded", ErrQuota)
	ErrSpaceQuota     = sentinel("space quota exceeded", ErrQuota)
	ErrUnsupported    = sentinel("operation not supported", errors.ErrUnsupported)
	ErrLoop           = sentinel("too many levels of symbolic links", nil)
	ErrTooManyLinks   = sentinel("too many links", nil)
	ErrFileTooLarge   = sentinel("file too large", nil)
	ErrNoAttr         = sentinel("no such attribute", nil)
	ErrRange          = sentinel("result too large", nil)
	ErrNoSuchOffset   = sentinel("no data or hole at or after this offset", nil)
	ErrTooBig         = sentinel("argument too big", nil)
	ErrReadOnly       = sentinel("read-only", nil)
	ErrStaleInode     = sentinel("stale file handle", nil)
	ErrBadHandle      = sentinel("file handle does not allow this operation", nil)
	ErrStaleVersion   = sentinel("stale chunk version", nil)
	ErrNotPrimary     = sentinel("not the primary of this chunk", nil)
	ErrLeaseExpired   = sentinel("lease expired", nil)
	ErrChunkFull      = sentinel("chunk full", nil)
	ErrNotTail        = sentinel("the file does not end in this chunk", nil)
	ErrInlineMoved    = sentinel("file has moved to chunks", nil)
	ErrDuplicate      = sentinel("stale duplicate of a request", nil)
	ErrNotLeader      = sentinel("not the leader", nil)
	ErrSafeMode       = sentinel("in safe mode", nil)
	ErrLeaseHeld      = sentinel("lease held by another chunkserver", nil)
	ErrBusy           = sentinel("busy, try again", nil)
	ErrNamesHeld      = sentinel("another client holds a delegation on the directory, try again", nil)
	ErrUnavailable    = sentinel("not available", nil)
	ErrRefused        = sentinel("connection refused", ErrUnavailable)
	ErrCorrupt        = sentinel("data is corrupt", nil)
	ErrNoReplica      = sentinel("no replica available", nil)
	ErrTooFewReplicas = sentinel("too few replicas to accept writes", nil)
	ErrUnknownSession = sentinel("unknown session", nil)
	ErrWrongCluster   = sentinel("wrong cluster", nil)
	ErrServerConflict = sentinel("conflict with another server", nil)
	ErrInUse          = sentinel("in use by another process", nil)
	ErrFormat         = sentinel("unknown on-disk format", nil)
	ErrDiskFailed     = sentinel("disk failed", nil)
	ErrWouldBlock     = sentinel("locked by another", nil)
	ErrDeadlock       = sentinel("waiting for this lock would be a deadlock", nil)
	ErrConflict       = sentinel("a condition does not hold", nil)
	ErrNoLocks        = sentinel("no locks available", nil)
	ErrTooManyOpen    = sentinel("too many open files", nil)
	ErrLocksLost      = sentinel("locks were lost with the session", nil)
	ErrBehindLost     = sentinel("pending write-back changes were lost", nil)
	ErrUnsyncedLost   = sentinel("written bytes were lost before they were synced", nil)
	ErrStateLost      = sentinel("the snapshot's data no longer exists", nil)
	ErrClosed         = sentinel("already closed", fs.ErrClosed)
)

// ErrLengthUnknown is the ErrBusy of a leader that cannot learn or settle a file's length, because
// its chunkservers do not answer. Trying again helps only once they are back. It has no row in the
// table, because everything but a mirror treats it as ErrBusy.
var ErrLengthUnknown = sentinel(ErrBusy.Error(), ErrBusy)

// BusyAfter returns the sentinel for a call that must be repeated because a call to a chunkserver
// has failed: ErrBusy if that server only waits, and otherwise ErrLengthUnknown.
func BusyAfter(cause error) error {
	if errors.Is(cause, ErrBusy) && !errors.Is(cause, ErrLengthUnknown) {
		return ErrBusy
	}
	return ErrLengthUnknown
}

// LostChunkAdvice is the text of an error about a chunk whose logs are all missing or short.
const LostChunkAdvice = "all its servers have lost data of it; replace the file, or see 'dfs admin fsck' and 'dfs admin revert'"

// sentinelError is a member of the closed set. like is its equivalent in the standard library, if
// any.
type sentinelError struct {
	text string
	like error
}

func sentinel(text string, like error) error { return &sentinelError{text, like} }

func (s *sentinelError) Error() string { return s.text }
func (s *sentinelError) Unwrap() error { return s.like }

// Is reports whether target is the sentinel's errno.
func (s *sentinelError) Is(target error) bool { return hasErrno(s, target) }

// row is one line of the table.
type row struct {
	sentinel error
	reason   string // stable wire name
	code     codes.Code
	errno    syscall.Errno
	class    Class
}

// hasErrno reports whether target is the errno that the table gives for err.
func hasErrno(err, target error) bool {
	n, ok := target.(syscall.Errno)
	if !ok {
		return false
	}
	r := rowOf(err)
	return r != nil && r.errno == n
}

// domain is the ErrorInfo domain under which reasons are unique.
const domain = "dfs"

// table lists each sentinel once. A sentinel must precede any sentinel that it wraps.
var table = []row{
	{ErrNotExist, "NOT_EXIST", codes.NotFound, syscall.ENOENT, GiveUp},
	{ErrExist, "EXIST", codes.AlreadyExists, syscall.EEXIST, GiveUp},
	{ErrNotDir, "NOT_DIR", codes.FailedPrecondition, syscall.ENOTDIR, GiveUp},
	{ErrIsDir, "IS_DIR", codes.FailedPrecondition, syscall.EISDIR, GiveUp},
	{ErrNotEmpty, "NOT_EMPTY", codes.FailedPrecondition, syscall.ENOTEMPTY, GiveUp},
	{ErrInvalid, "INVALID", codes.InvalidArgument, syscall.EINVAL, GiveUp},
	{ErrNameTooLong, "NAME_TOO_LONG", codes.InvalidArgument, syscall.ENAMETOOLONG, GiveUp},
	{ErrNoAccess, "NO_ACCESS", codes.Unauthenticated, syscall.EACCES, GiveUp},
	{ErrNoPermit, "NO_PERMIT", codes.PermissionDenied, syscall.EACCES, Refresh},
	{ErrOutside, "OUTSIDE", codes.PermissionDenied, syscall.EACCES, GiveUp},
	{ErrPermission, "PERMISSION", codes.PermissionDenied, syscall.EACCES, GiveUp},
	{ErrNotPermitted, "NOT_PERMITTED", codes.PermissionDenied, syscall.EPERM, GiveUp},
	{ErrNameQuota, "NAME_QUOTA", codes.ResourceExhausted, syscall.EDQUOT, GiveUp},
	{ErrSpaceQuota, "SPACE_QUOTA", codes.ResourceExhausted, syscall.EDQUOT, GiveUp},
	{ErrQuota, "QUOTA", codes.ResourceExhausted, syscall.EDQUOT, GiveUp},
	{ErrNoSpace, "NO_SPACE", codes.ResourceExhausted, syscall.ENOSPC, GiveUp},
	{ErrUnsupported, "UNSUPPORTED", codes.Unimplemented, syscall.ENOTSUP, GiveUp},
	{ErrLoop, "LOOP", codes.FailedPrecondition, syscall.ELOOP, GiveUp},
	{ErrTooManyLinks, "TOO_MANY_LINKS", codes.FailedPrecondition, syscall.EMLINK, GiveUp},
	{ErrFileTooLarge, "FILE_TOO_LARGE", codes.OutOfRange, syscall.EFBIG, GiveUp},
	{ErrNoAttr, "NO_ATTR", codes.NotFound, syscall.ENODATA, GiveUp},
	{ErrRange, "RANGE", codes.OutOfRange, syscall.ERANGE, GiveUp},
	{ErrNoSuchOffset, "NO_SUCH_OFFSET", codes.OutOfRange, syscall.ENXIO, GiveUp},
	{ErrTooBig, "TOO_BIG", codes.InvalidArgument, syscall.E2BIG, GiveUp},
	{ErrReadOnly, "READ_ONLY", codes.FailedPrecondition, syscall.EROFS, GiveUp},
	{ErrStaleInode, "STALE_INODE", codes.NotFound, syscall.ESTALE, GiveUp},
	{ErrBadHandle, "BAD_HANDLE", codes.FailedPrecondition, syscall.EBADF, GiveUp},
	{ErrStaleVersion, "STALE_VERSION", codes.FailedPrecondition, syscall.ESTALE, Refresh},
	{ErrNotPrimary, "NOT_PRIMARY", codes.FailedPrecondition, syscall.EIO, Refresh},
	{ErrLeaseExpired, "LEASE_EXPIRED", codes.FailedPrecondition, syscall.EIO, Refresh},
	{ErrChunkFull, "CHUNK_FULL", codes.OutOfRange, syscall.EIO, Refresh},
	{ErrNotTail, "NOT_TAIL", codes.FailedPrecondition, syscall.EIO, Refresh},
	{ErrInlineMoved, "INLINE_MOVED", codes.FailedPrecondition, syscall.EIO, Refresh},
	{ErrDuplicate, "DUPLICATE", codes.Aborted, syscall.EIO, GiveUp},
	{ErrNotLeader, "NOT_LEADER", codes.Unavailable, syscall.EAGAIN, Backoff},
	{ErrSafeMode, "SAFE_MODE", codes.Unavailable, syscall.EAGAIN, Backoff},
	{ErrLeaseHeld, "LEASE_HELD", codes.Unavailable, syscall.EAGAIN, Backoff},
	{ErrBusy, "BUSY", codes.Unavailable, syscall.EAGAIN, Backoff},
	{ErrNamesHeld, "NAMES_HELD", codes.Unavailable, syscall.EAGAIN, Backoff},
	{ErrRefused, "REFUSED", codes.Unavailable, syscall.EIO, Backoff},
	{ErrUnavailable, "UNAVAILABLE", codes.Unavailable, syscall.EIO, Backoff},
	{ErrCorrupt, "CORRUPT", codes.DataLoss, syscall.EIO, OtherReplica},
	{ErrNoReplica, "NO_REPLICA", codes.Unavailable, syscall.EIO, OtherReplica},
	{ErrTooFewReplicas, "TOO_FEW_REPLICAS", codes.Unavailable, syscall.EIO, Backoff},
	{ErrUnknownSession, "UNKNOWN_SESSION", codes.Unauthenticated, syscall.EIO, GiveUp},
	{ErrWrongCluster, "WRONG_CLUSTER", codes.FailedPrecondition, syscall.EIO, GiveUp},
	{ErrServerConflict, "SERVER_CONFLICT", codes.AlreadyExists, syscall.EIO, GiveUp},
	{ErrInUse, "IN_USE", codes.FailedPrecondition, syscall.EBUSY, GiveUp},
	{ErrFormat, "FORMAT", codes.FailedPrecondition, syscall.EIO, GiveUp},
	{ErrDiskFailed, "DISK_FAILED", codes.Unavailable, syscall.EIO, OtherReplica},
	{ErrWouldBlock, "WOULD_BLOCK", codes.FailedPrecondition, syscall.EAGAIN, GiveUp},
	{ErrDeadlock, "DEADLOCK", codes.FailedPrecondition, syscall.EDEADLK, GiveUp},
	{ErrConflict, "CONFLICT", codes.Aborted, syscall.ECANCELED, GiveUp},
	{ErrNoLocks, "NO_LOCKS", codes.ResourceExhausted, syscall.ENOLCK, GiveUp},
	{ErrTooManyOpen, "TOO_MANY_OPEN", codes.ResourceExhausted, syscall.ENFILE, GiveUp},
	{ErrLocksLost, "LOCKS_LOST", codes.FailedPrecondition, syscall.EIO, GiveUp},
	{ErrBehindLost, "BEHIND_LOST", codes.FailedPrecondition, syscall.EIO, GiveUp},
	{ErrUnsyncedLost, "UNSYNCED_LOST", codes.DataLoss, syscall.EIO, GiveUp},
	{ErrStateLost, "STATE_LOST", codes.DataLoss, syscall.EIO, OtherReplica},
	{ErrClosed, "CLOSED", codes.FailedPrecondition, syscall.EBADF, GiveUp},
	{context.Canceled, "CANCELED", codes.Canceled, syscall.EINTR, GiveUp},
	{context.DeadlineExceeded, "DEADLINE_EXCEEDED", codes.DeadlineExceeded, syscall.ETIMEDOUT, GiveUp},
}

// A status carries a Redirect in its metadata under these keys.
const (
	clusterKey = "cluster"
	mastersKey = "masters"
	leaderKey  = "leader"
)

// quotaKey holds the reason of an ErrQuota in a status. The status itself has that of ErrNoSpace,
// which clients of earlier releases know.
const quotaKey = "quota"

// waitsKey marks an ErrBusy that is no ErrLengthUnknown. Servers up to 0.7.0 do not tell the two
// apart, so theirs may be either.
const waitsKey = "waits"

// ToStatus turns an error into what gRPC sends. nil stays nil; an error that already is a status
// passes unchanged; one that wraps no sentinel becomes Internal.
func ToStatus(err error) error {
	if err == nil {
		return nil
	}
	r := rowOf(err)
	if r == nil {
		if _, ok := status.FromError(err); ok {
			return err
		}
		return status.Error(codes.Internal, err.Error())
	}
	info := &errdetails.ErrorInfo{Reason: r.reason, Domain: domain}
	if to := RedirectOf(err); len(to.Masters) > 0 {
		info.Metadata = map[string]string{clusterKey: strconv.FormatUint(to.Cluster, 16), mastersKey: strings.Join(to.Masters, ","), leaderKey: to.Leader}
	}
	if errors.Is(err, ErrQuota) {
		info.Reason, info.Metadata = Reason(ErrNoSpace), map[string]string{quotaKey: r.reason}
	}
	if r.reason == Reason(ErrBusy) && !errors.Is(err, ErrLengthUnknown) {
		info.Metadata = map[string]string{waitsKey: "true"}
	}
	st, detailErr := status.New(r.code, err.Error()).WithDetails(info)
	if detailErr != nil {
		return status.Error(r.code, err.Error())
	}
	return st.Err()
}

// FromStatus turns a gRPC status back into an error that wraps the sentinel. If the status has no
// dfs reason, it maps the codes that gRPC itself raises: Canceled, DeadlineExceeded, Unavailable
// (the peer is unreachable) and Unimplemented. It returns any other error unchanged.
func FromStatus(err error) error {
	if err == nil {
		return nil
	}
	st, ok := status.FromError(err)
	if !ok {
		return err
	}
	for _, d := range st.Details() {
		info, ok := d.(*errdetails.ErrorInfo)
		if !ok || info.GetDomain() != domain {
			continue
		}
		for i := range table {
			if table[i].reason == cmp.Or(info.GetMetadata()[quotaKey], info.GetReason()) {
				out := &textError{text: st.Message(), sentinel: table[i].sentinel}
				if info.GetReason() == Reason(ErrBusy) && info.GetMetadata()[waitsKey] == "" {
					out.sentinel = ErrLengthUnknown
				}
				if cluster, err := strconv.ParseUint(info.GetMetadata()[clusterKey], 16, 64); err == nil {
					return Redirected(out, Redirect{cluster, strings.Split(info.GetMetadata()[mastersKey], ","), info.GetMetadata()[leaderKey]})
				}
				return out
			}
		}
	}
	switch st.Code() {
	case codes.Canceled:
		return &textError{text: st.Message(), sentinel: context.Canceled}
	case codes.DeadlineExceeded:
		return &textError{text: st.Message(), sentinel: context.DeadlineExceeded}
	case codes.Unavailable:
		return &textError{text: st.Message(), sentinel: ErrUnavailable}
	case codes.Unimplemented:
		return &textError{text: st.Message(), sentinel: ErrUnsupported}
	}
	return err
}

// Errno returns the error number that POSIX callers see: 0 for nil, EIO for what the table does not
// know.
func Errno(err error) syscall.Errno {
	if err == nil {
		return 0
	}
	if r := rowOf(err); r != nil {
		return r.errno
	}
	var n syscall.Errno
	if errors.As(err, &n) && isOSErrno(n) {
		return n
	}
	return syscall.EIO
}

// isOSErrno reports whether os.IsExist, os.IsNotExist or os.IsPermission tests for n.
func isOSErrno(n syscall.Errno) bool {
	return n == syscall.ENOENT || n == syscall.EEXIST || n == syscall.EACCES || n == syscall.EPERM
}

// ForOS converts err for use in an *fs.PathError. os.IsExist, os.IsNotExist and os.IsPermission
// unwrap only the PathError and recognize only an errno, so for their errors the bare errno
// replaces the sentinel and its text. All other errors keep both and also match their errno. So
// does ErrOutside, which users would not understand without its text.
func ForOS(err error) error {
	switch r := rowOf(err); {
	case r == nil:
		return err
	case isOSErrno(r.errno) && !errors.Is(err, ErrOutside):
		return r.errno
	case !errors.Is(err, r.errno):
		return &textError{text: err.Error(), sentinel: err}
	}
	return err
}

// Sentinel returns the sentinel that err wraps, or nil.
func Sentinel(err error) error {
	if r := rowOf(err); r != nil {
		return r.sentinel
	}
	return nil
}

// IsRefused reports whether err says that the peer's machine answered a dial and nothing listened
// there: ErrRefused, or the operating system's own error for it.
func IsRefused(err error) bool {
	const onWindows = syscall.Errno(10061) // WSAECONNREFUSED
	return errors.Is(err, ErrRefused) || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, onWindows)
}

// IsNotReady reports whether a system call on a non-blocking descriptor would have had to wait.
func IsNotReady(errno syscall.Errno) bool { return errno == syscall.EAGAIN }

// IsInterrupted reports whether a signal ended a system call before it did anything.
func IsInterrupted(errno syscall.Errno) bool { return errno == syscall.EINTR }

// Reason returns the wire reason of the sentinel that err wraps: "" for nil, "INTERNAL" for what
// the table does not know. Replies that are not gRPC statuses (the master's cached results, acks on
// a stream) carry it.
func Reason(err error) string {
	if err == nil {
		return ""
	}
	if r := rowOf(err); r != nil {
		return r.reason
	}
	return "INTERNAL"
}

// FromReason turns a wire reason and its text back into an error that wraps the sentinel; nil for
// the empty reason. An unknown reason gives an error that wraps none.
func FromReason(reason, text string) error {
	if reason == "" {
		return nil
	}
	for i := range table {
		if table[i].reason == reason {
			return &textError{text: text, sentinel: table[i].sentinel}
		}
	}
	return errors.New(reason + ": " + text)
}

// IsAddressInUse reports whether err says that another socket is bound to the address.
func IsAddressInUse(err error) bool { return errors.Is(err, syscall.EADDRINUSE) }

// IsGone reports whether err says that a file does not exist, or no longer exists.
func IsGone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrStaleInode) }

// IsLocked reports whether err says that a non-blocking lock request found the lock held.
func IsLocked(err error) bool { return errors.Is(err, syscall.EWOULDBLOCK) }

// IsShortage reports whether err says that the process or the system is short of descriptors or
// memory. The same call may succeed later.
func IsShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// MentionsShortage reports whether err says that the process lacks space, memory, file descriptors
// or write access. It searches the text, because Badger keeps only that of most causes.
func MentionsShortage(err error) bool {
	shortages := []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE, syscall.EROFS, syscall.EACCES}
	return err != nil && slices.ContainsFunc(shortages, func(n syscall.Errno) bool { return strings.Contains(err.Error(), n.Error()) })
}
