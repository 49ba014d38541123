package client

import (
	"errors"
	"io/fs"

	"dfs/internal/dfserr"
)

// The errors of this package, for use with errors.Is. Each also matches its errno: errors.Is(err,
// syscall.ENOTEMPTY) is equivalent to errors.Is(err, ErrNotEmpty).
var (
	ErrNotExist     = fs.ErrNotExist
	ErrExist        = fs.ErrExist
	ErrPermission   = fs.ErrPermission // also matches ErrNotPermitted
	ErrInvalid      = fs.ErrInvalid
	ErrClosed       = fs.ErrClosed
	ErrUnsupported  = errors.ErrUnsupported
	ErrNotPermitted = dfserr.ForOS(dfserr.ErrNotPermitted) // only the owner, or only root, may do this
	ErrOutside      = dfserr.ErrOutside                    // outside Users.Path, which the text names; ErrPermission for errors.Is, not os.IsPermission

	ErrNotDir       = dfserr.ErrNotDir
	ErrIsDir        = dfserr.ErrIsDir
	ErrNotEmpty     = dfserr.ErrNotEmpty
	ErrNameTooLong  = dfserr.ErrNameTooLong
	ErrLoop         = dfserr.ErrLoop // too many symbolic links in a path
	ErrTooManyLinks = dfserr.ErrTooManyLinks
	ErrFileTooLarge = dfserr.ErrFileTooLarge
	ErrNoSpace      = dfserr.ErrNoSpace
	ErrTooManyOpen  = dfserr.ErrTooManyOpen // the client has reached its limit of open files
	ErrReadOnly     = dfserr.ErrReadOnly    // the file is in a snapshot, the machine or the key is read-only, or manual safe mode is on
	ErrBadHandle    = dfserr.ErrBadHandle   // the file is not open for this kind of access
	ErrStaleInode   = dfserr.ErrStaleInode  // the file, or its snapshot, has been removed

	ErrQuota      = dfserr.ErrQuota      // a quota refuses the change; also matches ErrNoSpace
	ErrNameQuota  = dfserr.ErrNameQuota  // the ErrQuota of a limit on names
	ErrSpaceQuota = dfserr.ErrSpaceQuota // the ErrQuota of a limit on space

	ErrNoAttr = dfserr.ErrNoAttr // no such extended attribute
	ErrRange  = dfserr.ErrRange  // the attribute's name is too long
	ErrTooBig = dfserr.ErrTooBig // the attribute's value is too long

	ErrWouldBlock = dfserr.ErrWouldBlock // another owner holds a conflicting lock
	ErrDeadlock   = dfserr.ErrDeadlock   // the lock's holder is waiting for the caller
	ErrNoLocks    = dfserr.ErrNoLocks    // there are too many locks
	ErrConflict   = dfserr.ErrConflict   // a condition of a Batch does not hold
	ErrLocksLost  = dfserr.ErrLocksLost  // the locks ended with the session; other clients may hold them

	ErrUnavailable    = dfserr.ErrUnavailable    // no master, or no chunkserver, could be reached
	ErrSafeMode       = dfserr.ErrSafeMode       // the leader is waiting for chunk reports
	ErrNoReplica      = dfserr.ErrNoReplica      // none of a chunk's replicas could be read
	ErrTooFewReplicas = dfserr.ErrTooFewReplicas // a chunk has too few replicas to be written
	ErrCorrupt        = dfserr.ErrCorrupt        // the data fails its checksums
	ErrSnapshotLost   = dfserr.ErrStateLost      // no replica has the bytes as they were in the snapshot
	ErrNoAccess       = dfserr.ErrNoAccess       // the cluster does not know this member, or does not allow this; the text says what to do
	ErrUnknownSession = dfserr.ErrUnknownSession // the session has ended; an operation in flight may have taken effect
	ErrBehindLost     = dfserr.ErrBehindLost     // write-back was lost: unsynced work that had returned did not take effect
	ErrUnsyncedLost   = dfserr.ErrUnsyncedLost   // writes that had returned were lost before a sync, in a power failure; or the masters were restored
	ErrWrongCluster   = dfserr.ErrWrongCluster   // the cluster does not match Config.ClusterID
)

// The errors that only [Patcher] returns. Each comes with its cause, such as ErrNoReplica.
var (
	ErrSourceUnreadable = errors.New("the source cannot be read")
	ErrCopyUnreadable   = errors.New("the copy cannot be read")
)

// The errors that only [Admin] returns. They have no errno.
var (
	ErrRefused = errors.New("refused by the leader") // the error is a *RefusedError, which has the reason
)
