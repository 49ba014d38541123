// Package saved defines the values that the client's packages share in a mount's state file
// (docs/format/mount-state.md). Each of them keeps its own records current, and continues from
// those of an earlier process. The package is implementation.
package saved

import (
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The values of the record in statefile.Counters.
const (
	LatestSlot    = iota // the number of the latest snapshot slot, or 0
	AtRisk               // NamesAtRisk and ClosesAtRisk
	LostFileCount        // how many files have ever been lost after their close
)

// The bits of AtRisk: what has been acknowledged, is not committed, and has no handle that could
// report its loss.
const (
	NamesAtRisk  = 1 << iota // changes of names and attributes
	ClosesAtRisk             // the content of asynchronously closed files
)

// sentinels has the errors that keep their identity in the file, in the order of their codes from 2
// on. The format fixes that order.
var sentinels = []error{
	dfserr.ErrSpaceQuota, dfserr.ErrNameQuota, dfserr.ErrNoSpace, dfserr.ErrLocksLost, dfserr.ErrStaleInode, dfserr.ErrNotPermitted,
	dfserr.ErrUnsyncedLost,
}

// Code returns the number that stands for an error: 0 for nil, and 1 for any other error that has
// no number of its own.
func Code(err error) uint64 {
	if err == nil {
		return 0
	}
	return uint64(2 + slices.IndexFunc(sentinels, func(s error) bool { return errors.Is(err, s) }))
}

// Error undoes Code for an error about an inode.
func Error(code uint64, inode dfs.InodeID) error {
	if code == 0 {
		return nil
	}
	sentinel := dfserr.ErrBehindLost
	if code-2 < uint64(len(sentinels)) {
		sentinel = sentinels[code-2]
	}
	return dfserr.Errorf(sentinel, "inode %d, before the client restarted", inode)
}
