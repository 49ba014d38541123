package master

import (
	"context"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"

	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
)

// contested is a network in which another program takes each port that is released.
type contested struct {
	rpc.Network
	taken sync.Map
}

func (n *contested) Listen(ctx context.Context, addr string) (net.Listener, error) {
	if _, was := n.taken.LoadOrStore(addr, true); was && !strings.HasSuffix(addr, ":0") {
		return nil, syscall.EADDRINUSE
	}
	return n.Network.Listen(ctx, addr)
}

// TestPortForMasters: a master keeps the port that it has found free, and one that listens on port
// 0 leaves RaftPort to others.
func TestPortForMasters(t *testing.T) {
	for _, c := range []struct {
		name, listen string
		taken        []string
		usual        bool
	}{
		{"free", "127.0.0.1:7400", nil, true},
		{"taken", "127.0.0.1:7400", []string{"127.0.0.1:" + RaftPort}, false},
		{"any", "127.0.0.1:0", nil, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			network := &contested{Network: memnet.New().Host("127.0.0.1")}
			for _, addr := range c.taken {
				network.taken.Store(addr, true)
			}
			m, err := New(Config{Dir: t.TempDir(), Listen: c.listen, Network: network, KeyDir: t.TempDir(), Ballast: -1, MinFree: 1 << 20})
			if err != nil {
				t.Fatal(err)
			}
			defer m.Close()
			if err := m.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := m.node.Addr(); strings.HasSuffix(got, ":"+RaftPort) != c.usual {
				t.Errorf("other masters find it at %s", got)
			}
		})
	}
}
