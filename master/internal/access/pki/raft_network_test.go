package pki

import (
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/rpc"
	"dfs/internal/rpc/memnet"
)

// TestSilentPeersKeepNoMasterOut: silent connections to the Raft port are bounded, time out, and
// displace no master, not even a slow one.
func TestSilentPeersKeepNoMasterOut(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ca, err := auth.NewCA(1, time.Now())
		must(err)
		holder, err := ca.Admit(auth.Identity{Cluster: 1, Role: auth.Master, ID: "0000000000000001", Admission: 1}, time.Now(), time.Hour)
		must(err)
		var turnedAway atomic.Int64
		g := &Authority{Holder: holder, Guard: auth.NewGuard(holder, false), cfg: Config{OnRejected: func(string) { turnedAway.Add(1) }}}
		mem := memnet.New()
		ln, err := g.RaftNetwork(mem.Host("m1")).Listen(t.Context(), "m1:7401")
		must(err)
		defer ln.Close()
		dial := func(from string) net.Conn {
			conn, err := mem.Host(from).Dial(t.Context(), "m1:7401")
			must(err)
			t.Cleanup(func() { conn.Close() })
			synctest.Wait()
			return conn
		}

		slow := tls.Client(dial("m2"), holder.Client(auth.MasterName))
		for range 2 * maxHandshakes {
			dial("stranger")
		}
		if n := turnedAway.Load(); n != maxHandshakes+1 {
			t.Errorf("%d of %d strangers are turned away at once", n, 2*maxHandshakes)
		}
		var masters, served []net.Conn
		for _, conn := range []*tls.Conn{tls.Client(dial("m3"), holder.Client(auth.MasterName)), slow} {
			must(conn.Handshake())
			other, err := ln.Accept()
			must(err)
			defer other.Close()
			masters, served = append(masters, conn), append(served, other)
		}

		synctest.Sleep(rpc.HandshakeTime)
		if n := turnedAway.Load(); n != 2*maxHandshakes {
			t.Errorf("%d of %d strangers are turned away when their time is over", n, 2*maxHandshakes)
		}
		for i := range masters { // they have no deadline any more
			must(second(masters[i].Write([]byte{1})))
			must(second(served[i].Read(make([]byte, 1))))
		}

		// Close waits neither for an unauthenticated peer nor for Accept to take a master.
		last, begun := dial("stranger"), time.Now()
		must(tls.Client(dial("m2"), holder.Client(auth.MasterName)).Handshake())
		synctest.Wait()
		must(ln.Close())
		_, _ = io.Copy(io.Discard, last) // until it is ended
		if took := time.Since(begun); took != 0 {
			t.Errorf("closing takes %v", took)
		}
	})
}

func second[R any](_ R, err error) error { return err }
