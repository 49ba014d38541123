package store

import (
	"cmp"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// faultError is ErrDiskFailed with the kind of fault, by which health chooses its advice.
type faultError struct {
	error
	fault dfs.DiskFault
}

func (e faultError) Unwrap() error { return e.error }

// Faultf returns the error of a disk with a particular fault.
func Faultf(fault dfs.DiskFault, format string, args ...any) error {
	return faultError{dfserr.Errorf(dfserr.ErrDiskFailed, format, args...), fault}
}

// Fault says why the disk has failed or refuses data, as a kind and in words. Both are empty for a
// working disk.
func (u DiskUsage) Fault() (dfs.DiskFault, string) {
	err := cmp.Or(u.Failed, u.Refusal)
	if known, ok := errors.AsType[faultError](err); ok {
		return known.fault, dfserr.Words(err)
	}
	switch {
	case err == nil:
		return "", ""
	case errors.Is(err, dfserr.ErrPermission):
		return dfs.DiskInaccessible, dfserr.Words(err)
	}
	return dfs.DiskBroken, dfserr.Words(err)
}
