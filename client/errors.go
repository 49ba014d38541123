package client

import (
	"errors"
	"io/fs"

	"dfs/internal/dfserr"
)

// What errors.Is finds in the errors of this package. Each matches its errno as well:
// errors.Is(err, syscall.ENOTEMPTY) is errors.Is(err, ErrNotEmpty).
var (
	ErrNotExist     = fs.ErrNotExist
	ErrExist        = fs.ErrExist
	ErrPermission   = fs.ErrPermission // also when ErrNotPermitted
	ErrInvalid      = fs.ErrInvalid
	ErrClosed       = fs.ErrClosed
	ErrUnsupported  = errors.ErrUnsupported
	ErrNotPermitted = dfserr.ForOS(dfserr.ErrNotPermitted) // for the owner alone, or for root
	ErrOutside      = dfserr.ErrOutside                    // it is beyond Users.Path, which the text names; ErrPermission to errors.Is, not to os.IsPermission

	ErrNotDir       = dfserr.ErrNotDir
	ErrIsDir        = dfserr.ErrIsDir
	ErrNotEmpty     = dfserr.ErrNotEmpty
	ErrNameTooLong  = dfserr.ErrNameTooLong
	ErrLoop         = dfserr.ErrLoop // too many symbolic links in a path
	ErrTooManyLinks = dfserr.ErrTooManyLinks
	ErrFileTooLarge = dfserr.ErrFileTooLarge
	ErrNoSpace      = dfserr.ErrNoSpace
	ErrTooManyOpen  = dfserr.ErrTooManyOpen // the client has as many open files as it may
	ErrReadOnly     = dfserr.ErrReadOnly    // the machine, or the key, may only read
	ErrBadHandle    = dfserr.ErrBadHandle   // the file was not opened for this
	ErrStaleInode   = dfserr.ErrStaleInode  // the file has been removed

	ErrNoAttr = dfserr.ErrNoAttr // no such extended attribute
	ErrRange  = dfserr.ErrRange  // its name is too long
	ErrTooBig = dfserr.ErrTooBig // its value is too long

	ErrWouldBlock = dfserr.ErrWouldBlock // another has a lock that excludes the one asked for
	ErrDeadlock   = dfserr.ErrDeadlock   // its owner waits for the one who asks
	ErrNoLocks    = dfserr.ErrNoLocks    // there are too many
	ErrConflict   = dfserr.ErrConflict   // a condition of a Batch does not hold
	ErrLocksLost  = dfserr.ErrLocksLost  // with the session; others may have them

	ErrUnavailable    = dfserr.ErrUnavailable    // no master, or no chunkserver, could be reached
	ErrSafeMode       = dfserr.ErrSafeMode       // the master waits for chunkservers
	ErrNoReplica      = dfserr.ErrNoReplica      // none of a chunk's replicas could be read
	ErrTooFewReplicas = dfserr.ErrTooFewReplicas // a chunk has too few of them to be written
	ErrCorrupt        = dfserr.ErrCorrupt        // the bytes are not those that were written
	ErrNoAccess       = dfserr.ErrNoAccess       // the cluster does not know this program, or allows it less; the text says what to do
	ErrUnknownSession = dfserr.ErrUnknownSession // the session has ended, and what was under way may have happened
	ErrBehindLost     = dfserr.ErrBehindLost     // what had returned, and was not synced, has not happened
	ErrWrongCluster   = dfserr.ErrWrongCluster   // not that of Config.ClusterID
)
