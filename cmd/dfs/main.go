// Package main is the dfs command, the project's only binary. It contains the HDFS-style shell (ls,
// put, get …), administration, the daemons (master, chunkserver, gateway), the mount,
// single-machine clusters (mini, local) and the demo.
//
// This package is only the command tree. cli.go normalizes the accepted spellings of a command line
// (dfs ls, dfs -ls, dfs fs -ls, dfs dfs -ls) and builds the tree, and man.go generates the
// reference pages from it, as documents that roff.go and markdown.go render. The commands are in
// the packages below internal, which docs/design/packages.md lists. Their tests are here, because
// they run whole command lines and each test binary costs link time.
//
// Goroutines: a verb joins the goroutines that it starts, except for one that is blocked reading a
// stream (see cli.InterruptibleReader). The first interrupt cancels the context, and cleanup then
// runs under its own short timeout. The third interrupt exits immediately.
//
// Exit status: 0 success; 1 an operand failed; 2 wrong usage of a native command; 255 wrong usage
// of a shell verb; 130 interrupted. fsck uses the statuses of HDFS.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mount"
	"dfs/cmd/dfs/internal/systemd"
)

func main() {
	if filepath.Base(os.Args[0]) == systemd.GeneratorName && len(os.Args) > 1 {
		if err := systemd.Generate("/etc", os.Args[1]); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", systemd.GeneratorName, err)
			os.Exit(cli.ExitFailed)
		}
		return
	}
	if code, ok := mount.AsMountHelper(processEnviron(), os.Args, interruptible); ok {
		os.Exit(code)
	}
	ctx, stop := interruptible(context.Background())
	code := run(ctx, processEnviron(), os.Args[1:])
	stop()
	os.Exit(code)
}

// interruptible returns a context that the first SIGINT, SIGTERM or SIGHUP cancels with
// ErrInterrupted. The third signal exits immediately with status 130. The second does not, because
// timeout(1) sends two in a row, and a mount must still be able to unmount.
func interruptible(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	ch := make(chan os.Signal, 3)
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	signal.Notify(ch, signals...)
	done := make(chan struct{})
	go func() {
		for n := 0; ; n++ {
			select {
			case <-ch:
				if n > 1 {
					os.Exit(cli.ExitInterrupted)
				}
				cancel(cli.ErrInterrupted)
			case <-done:
				return
			}
		}
	}()
	return ctx, func() {
		signal.Stop(ch)
		close(done)
		cancel(nil)
	}
}
