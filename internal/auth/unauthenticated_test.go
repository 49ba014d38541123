package auth_test

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
	dfsv1 "dfs/proto/dfs/v1"
)

// h2 speaks as much HTTP/2 as it takes to begin calls and never finish them.
type h2 struct {
	net.Conn
	t      *testing.T
	window int64 // what the server takes on the connection
	pings  int
}

const (
	frameData, frameHeaders, frameSettings, framePing, frameWindow = 0, 1, 4, 6, 8
	flagAck, flagEndHeaders                                        = 1, 4
)

func (c *h2) send(kind, flags byte, stream uint32, payload []byte) {
	c.t.Helper()
	head := binary.BigEndian.AppendUint32(nil, uint32(len(payload))<<8|uint32(kind))
	head = binary.BigEndian.AppendUint32(append(head, flags), stream)
	if _, err := c.Write(append(head, payload...)); err != nil {
		c.t.Fatal(err)
	}
}

// next takes a frame from the server.
func (c *h2) next() {
	c.t.Helper()
	var head [9]byte
	if _, err := io.ReadFull(c, head[:]); err != nil {
		c.t.Fatal(err)
	}
	size := binary.BigEndian.Uint32(head[:4])
	payload := make([]byte, size>>8)
	if _, err := io.ReadFull(c, payload); err != nil {
		c.t.Fatal(err)
	}
	stream := binary.BigEndian.Uint32(head[5:])
	switch kind := byte(size); {
	case kind == frameSettings && head[4]&flagAck == 0:
		c.send(frameSettings, flagAck, 0, nil)
	case kind == framePing && head[4]&flagAck == 0:
		c.send(framePing, flagAck, 0, payload)
	case kind == framePing:
		c.pings++
	case kind == frameWindow && stream == 0:
		c.window += int64(binary.BigEndian.Uint32(payload))
	}
}

// begin begins a call.
func (c *h2) begin(stream uint32, method string) {
	var block []byte
	for _, h := range [][2]string{
		{":method", "POST"},
		{":scheme", "https"},
		{":path", method},
		{":authority", "master"},
		{"content-type", "application/grpc"},
		{"te", "trailers"},
	} {
		block = append(block, 0, byte(len(h[0])))
		block = append(append(append(block, h[0]...), byte(len(h[1]))), h[1]...)
	}
	c.send(frameHeaders, flagEndHeaders, stream, block)
}

// heard returns once the server has taken in all that was sent.
func (c *h2) heard() {
	c.send(framePing, 0, 0, make([]byte, 8))
	for before := c.pings; c.pings == before; {
		c.next()
	}
}

// TestUnfinishedRequests: a peer without a certificate starts many large requests and finishes
// none, as on a stalled link. The server buffers little of them, whatever the method.
func TestUnfinishedRequests(t *testing.T) {
	addr := serve(t, member(t, authority, auth.Master, "m1", time.Now()), false)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for _, method := range []string{
		"/dfs.v1.Master/StatFs", "/dfs.v1.Members/Join",
		"/dfs.v1.Members/Renew", "/dfs.rpc.Calls/Carry", "/grpc.health.v1.Health/Check",
	} {
		config := auth.Newcomer(authority.KeyHash())
		config.NextProtos = []string{"h2"}
		conn, err := tls.Dial("tcp", addr, config)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		c := &h2{Conn: conn, t: t, window: 1<<16 - 1}
		if _, err := c.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")); err != nil {
			t.Fatal(err)
		}
		c.send(frameSettings, 0, 0, nil)
		c.heard()
		before, part, sent := heap(), make([]byte, 16<<10), 0
		for stream := uint32(1); stream < 12; stream += 2 {
			c.begin(stream, method)
			c.send(frameData, 0, stream, append(binary.BigEndian.AppendUint32([]byte{0}, 4<<20-1), part[:100]...))
			for range 3 << 20 / len(part) {
				for c.window < int64(len(part)) {
					c.next()
				}
				c.send(frameData, 0, stream, part)
				c.window -= int64(len(part))
				sent += len(part)
			}
		}
		c.heard()
		if grown := heap() - before; grown > 4<<20 {
			t.Errorf("%s: of %d MiB in requests that are not finished, somebody without a certificate has the server keep %d MiB", method, sent>>20, grown>>20)
		}
	}
}

// TestUnauthenticatedPeersGetReason: a peer without a certificate gets advice, even if its request
// exceeds the size limit for unauthenticated peers.
func TestUnauthenticatedPeersGetReason(t *testing.T) {
	addr := serve(t, member(t, authority, auth.Master, "m1", time.Now()), false)
	for name, o := range map[string]struct {
		tls  func(string) *tls.Config
		says string
	}{
		"plain":          {nil, "accepts only encrypted connections"},
		"no certificate": {func(string) *tls.Config { return auth.Newcomer(authority.KeyHash()) }, "dfs login"},
	} {
		pool := rpc.NewPool(nil, rpc.PoolOptions{TLS: o.tls})
		defer pool.Close()
		single, err := pool.Get(addr)
		if err != nil {
			t.Fatal(err)
		}
		stream, err := pool.GetCalls(addr, 0)
		if err != nil {
			t.Fatal(err)
		}
		for how, cc := range map[string]grpc.ClientConnInterface{"single call": single, "call stream": stream} {
			for _, size := range []int{1, 3 << 20} {
				_, err := dfsv1.NewMasterClient(cc).SetXattr(t.Context(), &dfsv1.SetXattrRequest{Value: make([]byte, size)})
				if !errors.Is(err, dfserr.ErrNoAccess) || !strings.Contains(err.Error(), o.says) {
					t.Errorf("%s, %s with %d bytes: %v", name, how, size, err)
				}
			}
		}
	}
}

// inMemory serves on an in-memory network, for members whose certificates use a bubble's time.
func inMemory(t *testing.T, ca *auth.CA) (network *memnet.Mem, stop func()) {
	t.Helper()
	m := member(t, ca, auth.Master, "m1", time.Now())
	options := rpc.ServerOptions{TLS: m.Server(), Guard: auth.NewGuard(m, false)}
	s := rpc.NewServer(options)
	dfsv1.RegisterMasterServer(s, master{})
	rpc.RegisterCalls(s, options, rpc.CallService{Desc: &dfsv1.Master_ServiceDesc, Impl: master{}})
	network = memnet.New()
	lis, err := network.Host("m1").Listen(t.Context(), "m1:1")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(lis) }()
	return network, func() {
		s.Stop()
		<-done
	}
}

// TestClockSetRight: a member whose certificate is not yet valid, because a clock is wrong, is
// rejected. Once the clock is right it gets in without intervention, and no longer counts as
// unauthenticated.
func TestClockSetRight(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ca, err := auth.NewCA(1, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		network, stop := inMemory(t, ca)
		defer stop()
		ws1 := member(t, ca, auth.Client, "ws1", time.Now().Add(90*time.Minute)) // it is backdated by an hour
		pool := rpc.NewPool(network.Host("ws1"), rpc.PoolOptions{TLS: ws1.Client})
		defer pool.Close()
		cc, err := pool.GetCalls("m1:1", 0)
		if err != nil {
			t.Fatal(err)
		}
		ask := func() error {
			_, err := dfsv1.NewMasterClient(cc).StatFs(t.Context(), &dfsv1.StatFsRequest{})
			return err
		}
		if err := ask(); !errors.Is(err, dfserr.ErrNoAccess) || !strings.Contains(err.Error(), "clocks") {
			t.Errorf("before it counts: %v", err)
		}
		for range 61 {
			time.Sleep(30 * time.Second) // the connection stays in use
			if err = ask(); !errors.Is(err, dfserr.ErrNoAccess) {
				break
			}
		}
		if !errors.Is(err, dfserr.ErrUnavailable) { // which clients take as a reason to try again
			t.Errorf("when it counts, on the old connection: %v", err)
		}
		time.Sleep(time.Second)
		if err := ask(); !errors.Is(err, dfserr.ErrExist) {
			t.Errorf("after that: %v", err)
		}
	})
}

// TestSilentPeers: a peer that connects and sends nothing is disconnected, although two servers
// handle the connection.
func TestSilentPeers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ca, err := auth.NewCA(1, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		network, stop := inMemory(t, ca)
		defer stop()
		conn, err := network.Host("ws1").Dial(t.Context(), "m1:1")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		config := auth.Newcomer(ca.KeyHash())
		config.NextProtos = []string{"h2"}
		secure := tls.Client(conn, config)
		begun := time.Now()
		if _, err := io.Copy(io.Discard, secure); err != nil && !errors.Is(err, io.EOF) {
			t.Logf("cut off: %v", err)
		}
		if took := time.Since(begun); took > time.Minute {
			t.Errorf("the connection stays for %v", took)
		}
	})
}
