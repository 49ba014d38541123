// Package mount has the commands mount, umount and flush, and the helper for mount(8). It parses
// mount options and manages the mount's processes. Package fusefs is the file system, and package
// mountguard replaces its worker.
//
// A call that can block in the kernel on an unresponsive mount runs in a goroutine, which an
// interrupted command abandons. The package has no locks.
//
// The package is implementation of the dfs command, and has no stable API.
package mount
