package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// InterruptibleReader reads from a stream that may block forever, and gives up when ctx ends. It
// then abandons the pending read, whose goroutine holds one buffer until the stream or the process
// ends.
type InterruptibleReader struct {
	Ctx context.Context
	R   io.Reader
}

// Read implements io.Reader.
func (r InterruptibleReader) Read(p []byte) (int, error) {
	type result struct {
		n   int
		err error
	}
	buf := make([]byte, min(len(p), 64<<10))
	done := make(chan result, 1)
	go func() {
		n, err := r.R.Read(buf)
		done <- result{n, err}
	}()
	select {
	case got := <-done:
		return copy(p, buf[:got.n]), got.err
	case <-r.Ctx.Done():
		return 0, r.Ctx.Err()
	}
}

// LocalPath strips file:// from a local argument and a trailing slash from anything but the root.
func LocalPath(arg string) string {
	arg = strings.TrimPrefix(arg, "file://")
	return TrimSlashes(arg)
}

// MountOf reports whether a device is a mount of the cluster with this master.
func MountOf(device uint64, master string) bool {
	f, err := os.Open("/proc/self/mountinfo") // proc(5)
	if err != nil {
		return false
	}
	defer f.Close()
	number := fmt.Sprintf("%d:%d", unix.Major(device), unix.Minor(device))
	for lines := bufio.NewScanner(f); lines.Scan(); {
		mount, system, _ := strings.Cut(lines.Text(), " - ")
		at, what := strings.Fields(mount), strings.Fields(system)
		if len(at) > 2 && at[2] == number && len(what) > 1 {
			return what[0] == "fuse.dfs" && strings.Contains(","+what[1], ","+master)
		}
	}
	return false
}

// TrimSlashes removes trailing slashes from any path but the root.
func TrimSlashes(s string) string {
	t := strings.TrimRight(s, "/")
	if t == "" {
		return "/"
	}
	return t
}
