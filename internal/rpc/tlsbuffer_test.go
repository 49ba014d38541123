package rpc

import (
	"net"
	"testing"
	"testing/synctest"

	"dfs/internal/bubble"
)

// alertingConn stands for a TLS connection, whose Close first writes an alert.
type alertingConn struct {
	net.Conn
	alerted bool
}

func (c *alertingConn) Close() error {
	c.alerted = true
	return c.Conn.Close()
}

func TestCloseDoesNotWaitForABlockedWrite(t *testing.T) {
	for _, blocked := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			socket, peer := net.Pipe()
			defer peer.Close()
			below := newBufferedConn(socket)
			secure := &alertingConn{Conn: below}
			c, written := batchingConn{secure, below}, make(chan error, 1)
			go func() {
				_, err := c.Write([]byte{1})
				written <- err
			}()
			if !blocked {
				if _, err := peer.Read(make([]byte, 1)); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait()
			if err := c.Close(); err != nil {
				t.Fatal(err)
			}
			if err := <-written; (err != nil) != blocked || secure.alerted == blocked {
				t.Errorf("blocked: %v; the write returned %v; an alert was sent: %v", blocked, err, secure.alerted)
			}
		})
	}
}
