package join

import (
	"net"
	"os"
	"runtime"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/suite"
)

func TestPeerHasTheGroupsOfItsProcess(t *testing.T) {
	suite.Need(t, suite.Native, suite.Root)
	runtime.LockOSThread() // The groups belong to this thread, which ends with the test.
	if err := unix.Setgroups([]int{4711}); err != nil {
		t.Fatal(err)
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fds[1])
	f := os.NewFile(uintptr(fds[0]), "socket")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, groups, err := peer(conn.(*net.UnixConn)); !slices.Contains(groups, 4711) {
		t.Errorf("the peer has the groups %v: %v", groups, err)
	}
}
