package rpc

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
)

// tlsPipe returns both ends of a TLS connection on which a write blocks until the peer reads it.
func tlsPipe(t *testing.T) (_ batchingConn, peer *tls.Conn) {
	key, template := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), &x509.Certificate{}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	t.Cleanup(func() { far.Close() })
	below := newBufferedConn(near)
	secure := tls.Client(below, &tls.Config{InsecureSkipVerify: true})
	peer = tls.Server(far, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}}})
	accepted := make(chan error)
	go func() { accepted <- peer.Handshake() }()
	if err := errors.Join(secure.Handshake(), <-accepted); err != nil {
		t.Fatal(err)
	}
	return batchingConn{secure, below}, peer
}

// Close sent an alert, which a peer might not read. A call that waited for a mutex meanwhile
// stopped virtual time, so this test may also fail by hanging.
func TestCloseDoesNotWaitForABlockedWrite(t *testing.T) {
	type call func(t *testing.T, c batchingConn, peer *tls.Conn)
	closes := func(t *testing.T, c batchingConn, _ *tls.Conn) {
		began := time.Now()
		if err := c.Close(); err != nil || time.Since(began) > 0 {
			t.Errorf("Close returned %v after %v", err, time.Since(began))
		}
	}
	writes := func(t *testing.T, c batchingConn, _ *tls.Conn) {
		if _, err := c.Write([]byte{1}); err == nil {
			t.Error("a write succeeded that the peer has not read")
		}
	}
	alerts := func(t *testing.T, c batchingConn, peer *tls.Conn) {
		go peer.NetConn().Write([]byte("not a record"))
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Error("a read accepted a bad record")
		}
	}
	for name, calls := range map[string][]call{
		"alone":                  {closes},
		"twice":                  {closes, closes},
		"after a write":          {writes, closes},
		"before a write":         {closes, writes},
		"after a reader's alert": {alerts, closes},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, peer := tlsPipe(t)
				var wg sync.WaitGroup
				for _, call := range calls {
					wg.Go(func() { call(t, c, peer) })
					synctest.Wait()
				}
				wg.Wait()
			})
		})
	}
}

func TestPeerReadsToTheEndAfterClose(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, peer := tlsPipe(t)
		go func() {
			defer c.Close()
			if _, err := c.Write([]byte("last")); err != nil {
				t.Error(err)
			}
		}()
		if got, err := io.ReadAll(peer); string(got) != "last" || err != nil {
			t.Errorf("the peer read %q, %v", got, err)
		}
	})
}
