package mountguard

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A killed guard cannot exit while one of its jobs waits in the kernel for a request of its dead
// worker. Until another worker answers that, the guard keeps its sockets and the connection open.

// Stuck reports whether a killed process still has /dev/fuse open, and has dir among its arguments.
// proc is the path of /proc.
func Stuck(proc, dir string) bool {
	threads, _ := filepath.Glob(proc + "/[0-9]*/task/*") // The patterns are valid.
	return slices.ContainsFunc(threads, func(thread string) bool {
		if stat, _ := os.ReadFile(thread + "/stat"); !isDying(stat) {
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

// isDying reports whether the text of a stat file in /proc shows a thread that has exited or has a
// SIGKILL pending.
func isDying(stat []byte) bool {
	const state, pending = 0, 28 // among the fields after the name
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= pending {
		return false
	}
	signals, _ := strconv.ParseUint(string(fields[pending]), 10, 64)
	return string(fields[state]) == "Z" || signals&(1<<(unix.SIGKILL-1)) != 0
}
