//go:build !linux || portable

package platform

import (
	"errors"
	"math"
	"net"
	"os"
	"syscall"
	"time"

	"dfs/internal/dfserr"
)

// linux.go describes these constants.
const (
	Linux            = false
	NoFollow         = 0
	ControlTruncated = 0
)

// Suspended is unknown. Package boottime also takes a jump of the wall clock for a suspend.
func Suspended() time.Duration { return 0 }

// MaxDescriptors is unknown, and counts as unlimited.
func MaxDescriptors() int { return math.MaxInt32 }

// RoundTrip is unknown.
func RoundTrip(uintptr) (time.Duration, error) { return 0, errors.ErrUnsupported }

// LimitUnsent does nothing.
func LimitUnsent(uintptr, int) {}

// SetUserTimeout leaves a dead peer to gRPC's pings.
func SetUserTimeout(uintptr, time.Duration) error { return nil }

// RawRead is not supported.
func RawRead(uintptr, []byte) (int, syscall.Errno) { return 0, dfserr.Errno(dfserr.ErrUnsupported) }

// RawWrite is not supported.
func RawWrite(uintptr, []byte) (int, syscall.Errno) { return 0, dfserr.Errno(dfserr.ErrUnsupported) }

// Rights passes no descriptor, so all reads use the network.
func Rights(uintptr) []byte { return nil }

// Descriptors receives none.
func Descriptors([]byte) []int { return nil }

// Peer is unknown.
func Peer(*net.UnixConn) (uid, gid uint32, err error) { return 0, 0, errors.ErrUnsupported }

// PeerGroups is not supported.
func PeerGroups(*net.UnixConn) ([]uint32, error) { return nil, errors.ErrUnsupported }

// Unlinked concerns only passed descriptors.
func Unlinked(*os.File) bool { return false }

// Lock is not supported. Only commands that start a cluster need it.
func Lock(*os.File) error { return errors.ErrUnsupported }

// Locked is never true without Lock.
func Locked(*os.File) bool { return false }

// SyncDir ignores errors, because Windows cannot sync a directory.
func SyncDir(dir *os.File) error {
	_ = dir.Sync()
	return nil
}

// MemoryFile is not supported. Only mounts and servers need it.
func MemoryFile(string) (*os.File, error) { return nil, errors.ErrUnsupported }

// Map is not supported.
func Map(*os.File, int64, int) ([]byte, error) { return nil, errors.ErrUnsupported }

// Unmap does nothing.
func Unmap([]byte) {}
