// Package kernel compares versions of Linux.
package kernel

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Version orders the releases of Linux by their first two numbers. It is 0 if it is unknown.
type Version int

// Parse reads a release such as "6.1" or "6.1.0-18-amd64".
func Parse(release string) Version {
	var major, minor Version
	if _, err := fmt.Sscanf(release, "%d.%d", &major, &minor); err != nil {
		return 0
	}
	return major<<16 | minor
}

// Running returns the version of this machine's kernel.
func Running() Version {
	var system unix.Utsname
	_ = unix.Uname(&system) // The release stays empty after an error.
	return Parse(unix.ByteSliceToString(system.Release[:]))
}
