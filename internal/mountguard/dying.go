package mountguard

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"dfs/internal/procstat"
)

// A killed guard cannot exit while one of its jobs waits in the kernel for a request of its dead
// worker. Until another worker answers that, the guard keeps its sockets and the connection open.

// Stuck reports whether a killed process still has /dev/fuse open, and has dir among its arguments.
// proc is the path of /proc.
func Stuck(proc, dir string) bool {
	threads, _ := filepath.Glob(proc + "/[0-9]*/task/*") // The patterns are valid.
	return slices.ContainsFunc(threads, func(thread string) bool {
		if stat, _ := procstat.ReadFile(thread + "/stat"); !stat.Dying() {
			return false
		}
		fds, _ := filepath.Glob(thread + "/fd/*")
		if !slices.ContainsFunc(fds, func(fd string) bool { target, _ := os.Readlink(fd); return target == "/dev/fuse" }) {
			return false
		}
		args, _ := os.ReadFile(thread + "/cmdline") // It comes last, because it can block for a program that uses the mount.
		return slices.Contains(strings.Split(string(args), "\x00"), dir)
	})
}
