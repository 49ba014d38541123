package pki

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// ofOtherUser gives a new socket to another user.
func ofOtherUser(_, _ string, c syscall.RawConn) (err error) {
	_ = c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), 64321, -1) })
	return err
}

func TestPlainRaftExcludesOtherUsers(t *testing.T) {
	suite.Need(t, suite.Root)
	ctx := t.Context()
	keep := func(c interface{ Close() error }, err error) {
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
	}
	network := (*Authority)(nil).RaftNetwork(rpc.ForPeers(rpc.ServerTCP(false, hclog.NewNullLogger())))
	ln, err := network.Listen(ctx, "127.0.0.1:0")
	keep(ln, err)
	keep((&net.Dialer{Control: ofOtherUser}).DialContext(ctx, "tcp", ln.Addr().String()))
	master, err := network.Dial(ctx, ln.Addr().String())
	keep(master, err)
	accepted, err := ln.Accept()
	keep(accepted, err)
	if accepted.RemoteAddr().String() != master.LocalAddr().String() {
		t.Error("Raft got the connection of another user")
	}

	taken, err := (&net.ListenConfig{Control: ofOtherUser}).Listen(ctx, "tcp", "127.0.0.1:0")
	keep(taken, err)
	if _, err := network.Dial(ctx, taken.Addr().String()); !errors.Is(err, dfserr.ErrUnavailable) {
		t.Errorf("dialing another user's port: %v", err)
	}
}
