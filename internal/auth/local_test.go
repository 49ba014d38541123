package auth

import (
	"errors"
	"net"
	"testing"

	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestLocalUserIsNoMember(t *testing.T) {
	guard, user := NewLocalGuard(), localPeer(1000, []uint32{1000, 27})
	if _, err := guard.Renews(user); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("renewing a certificate: %v", err)
	}
	for owner, want := range map[string]bool{
		"":                            false,
		localPeer(1001, nil).Holder(): false,
		localPeer(1000, nil).Holder(): true, // with other groups
		Identity{Cluster: 1, Role: Client, ID: user.Identity.ID}.String(): false,
	} {
		if got := MayUseSession(owner, user.Holder()); got != want {
			t.Errorf("using a session of %q: %v", owner, got)
		}
	}
}

func TestUnnamedPeerIsRefused(t *testing.T) {
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	_ = dialed.Close()
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	guard := NewLocalGuard()
	who, err := guard.GreetPlain(conn)
	if err != nil {
		t.Fatal(err)
	}
	if err := guard.Admit(who, dfsv1.Master_GetAttr_FullMethodName); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("a call from a closed socket: %v", err)
	}
}
